"""A forked child leaves its parent's waiting readings alone."""

import subprocess
import sys
from pathlib import Path

from tests.clients.fake_node import fake_node

PACKAGE = Path(__file__).resolve().parents[2] / "clients" / "python"


def test_a_child_that_closes_an_inherited_writer_spools_nothing_and_can_still_write(tmp_path):
    with fake_node() as node:
        program = f"""if True:
            import os, raftberry_client
            writer = raftberry_client.Writer({node.address!r}, spool={str(tmp_path / "s")!r})
            # The lock keeps the reading in the parent's memory until the fork.
            with writer._outbox.backlog.changed:
                writer.write("door", parent=1)
                child = os.fork()
                if not child:
                    writer.close()
                    writer.write("door", child=1)
                    os._exit(0 if writer.flush(600) else 1)
                assert os.waitpid(child, 0)[1] == 0
            assert writer.flush(600)
        """
        subprocess.run([sys.executable, "-c", program], cwd=PACKAGE, check=True)
        assert [line.partition(",")[0] for line in node.lines] == ["child", "parent"]
