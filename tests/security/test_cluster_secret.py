"""The secret's file, and the CA that it gives."""

from __future__ import annotations

from pathlib import Path

import pytest
from click.testing import CliRunner

from appliance.cli.cluster.secret import pass_secret
from appliance.errors import ConfigurationError
from appliance.model import ClusterId
from appliance.security.cluster_secret import PASSED_FILE, is_from_secret, load_authority
from appliance.security.keyring import Authority

SECRET = "rbs1_uzmLd4T-Q84PimYhKm6RBgABAgMEBQYHCAkKCwwNDg8QERITFBUWFxgZGhscHR4f"
FINGERPRINT = "bb398b7784fe43ce0f8a66212a6e9106"


def written(file: Path, content: bytes, mode: int = 0o600) -> Path:
    file.write_bytes(content)
    file.chmod(mode)
    return file


@pytest.mark.parametrize("encoding", ["ascii", "utf-8-sig", "utf-16"])
def test_a_secret_gives_the_same_ca_in_every_version(tmp_path: Path, encoding: str) -> None:
    authority = load_authority(written(tmp_path / "s", f"{SECRET}\r\n".encode(encoding), 0o640))
    assert authority.fingerprint.hex() == FINGERPRINT
    assert is_from_secret(authority)
    assert not is_from_secret(Authority.create(ClusterId(1)))


@pytest.mark.parametrize(
    ("text", "mode", "cause"),
    [
        (SECRET, 0o604, "everybody"),
        (SECRET, 0o602, "everybody"),
        (SECRET[:-1], 0o600, "only a part"),
        (SECRET[:-1] + "é", 0o600, "holds no"),
        (SECRET.replace("rbs1", "rbt1"), 0o600, "holds no"),
        ("", 0o600, "holds no"),
        (SECRET[:-1] + "A", 0o600, "corrupt"),
    ],
)
def test_a_refusal_names_its_cause_and_not_the_secret(
    tmp_path: Path, text: str, mode: int, cause: str
) -> None:
    with pytest.raises(ConfigurationError, match=cause) as refused:
        load_authority(written(tmp_path / "s", text.encode(), mode))
    assert SECRET[30:50] not in str(refused.value)


def test_the_service_reads_the_copy_that_root_has_passed(tmp_path: Path) -> None:
    with pytest.raises(ConfigurationError, match="hidden cannot be read"):
        load_authority(tmp_path / "hidden", str(tmp_path))
    written(tmp_path / PASSED_FILE, SECRET.encode())
    assert load_authority(tmp_path / "hidden", str(tmp_path)).fingerprint.hex() == FINGERPRINT


@pytest.mark.parametrize("text", [SECRET, "for root only"])
def test_root_passes_on_a_secret_and_no_other_content(tmp_path: Path, text: str) -> None:
    (link := tmp_path / "link").symlink_to(written(tmp_path / "s", text.encode()))
    environment = {"RUNTIME_DIRECTORY": str(tmp_path), "RAFTBERRY_CLUSTER__SECRET_FILE": str(link)}
    assert CliRunner().invoke(pass_secret, env=environment).exit_code == 0
    if text == SECRET:
        assert load_authority(tmp_path / "hidden", str(tmp_path)).fingerprint.hex() == FINGERPRINT
    else:
        assert text not in (tmp_path / PASSED_FILE).read_text()
        with pytest.raises(ConfigurationError, match="hidden holds no cluster's secret"):
            load_authority(tmp_path / "hidden", str(tmp_path))
