"""The entry point of the container image, `raftberry-container`.

serve       runs the node under the supervisor
health      prints the node's state, and ends with 1 if it is unhealthy
COMMAND...  runs `raftberry COMMAND...` on the volume, as `restore` in a container of its own
"""

from __future__ import annotations

import os
import resource
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from appliance.container import address_socket, local_names
from appliance.container.supervisor import Supervisor
from appliance.container.user import become, prepare_volume
from appliance.errors import ConfigurationError
from appliance.host import container

EXIT_USAGE: Final = 2
DATA_VARIABLE: Final = "RAFTBERRY_STORAGE__DATA"
OPEN_FILES: Final = 65_536
"""As LimitNOFILE in raftberry.service. Each connection takes a descriptor."""


RAFTBERRY: Final = (sys.executable, "-P", "-m", "appliance")
FIRST_COMMANDS: Final = (sys.executable, "-P", "-m", "appliance.container.first_commands")


def run(arguments: Sequence[str]) -> int:
    """Run `serve`, `health` or another command, and return its exit status. Raises ConfigurationError and OSError."""
    if arguments == ["health"]:
        is_well, text = container.ask_supervisor("health")
        print(text)
        return 0 if is_well else 1
    volume = container.volume()
    if volume is None:
        raise ConfigurationError("this is the first process of the container image; type `raftberry serve`")
    if arguments[0] == "serve" and arguments[1:]:
        raise ConfigurationError("set the node's options by variables, as RAFTBERRY_LOG__LEVEL=debug")
    os.umask(0o077)
    user = prepare_volume(volume, Path(os.environ[DATA_VARIABLE]))
    if arguments[0] != "serve":
        os.execv(sys.executable, [*RAFTBERRY, *arguments])
    return _serve(user)


def _serve(user: tuple[int, int]) -> int:
    # The watchdog's SIGABRT writes the stacks to the log. A core dump would only wear the disk.
    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (min(OPEN_FILES, files_max), files_max))
    # In the image, these are links into /dev/shm, which is empty at each start.
    for folder in (container.RUNTIME_FOLDER, local_names.SOCKET.parent):
        folder.resolve().mkdir(exist_ok=True)
        if os.geteuid() == 0:
            os.chown(folder, *user)
    address_socket.start(user)
    become(user)
    local_names.start(local_names.SOCKET)
    return Supervisor(
        container.RUNTIME_FOLDER, node=(*RAFTBERRY, "serve"), first_commands=FIRST_COMMANDS
    ).run()


def main() -> None:
    arguments = sys.argv[2:] if sys.argv[1:2] == ["raftberry"] else sys.argv[1:]
    try:
        sys.exit(run(arguments or ["serve"]))
    except (ConfigurationError, OSError) as error:
        print(f"raftberry: {error}", file=sys.stderr)
        sys.exit(EXIT_USAGE)


if __name__ == "__main__":
    main()
