"""Which of the folders that were set aside holds the CA of a cluster."""

from pathlib import Path

import pytest

from appliance.model import ClusterId, MachineId, Member, MemberId
from appliance.security.kept import folder_with_authority
from appliance.security.keyring import Keyring
from appliance.storage.directory import DataDirectory


def set_aside(folder: Path, *, cluster: int | None, authority: int | None) -> Path:
    if cluster is not None:
        with DataDirectory.open(
            folder, name="a", machine_id=MachineId("pi"), founders=["a"], draw_member_id=lambda: 1
        ) as directory:
            directory.set_cluster(ClusterId(cluster), [Member(MemberId(1), "a", 1, "a:7441")])
    if authority is not None:
        Keyring(folder).found(ClusterId(authority))
    return folder


@pytest.mark.parametrize(
    ("cluster", "authority", "is_found"),
    [(7, 7, True), (7, 6, True), (None, 7, True), (6, 6, False), (None, 6, False), (7, None, False)],
)
def test_only_a_ca_that_the_cluster_has_used_is_offered(tmp_path, cluster, authority, is_found):
    folder = set_aside(tmp_path / "discarded.1", cluster=cluster, authority=authority)
    assert folder_with_authority(tmp_path, ClusterId(7)) == (folder if is_found else None)
