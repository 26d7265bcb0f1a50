"""web.certificate_file beside the cluster's certificates, on real sockets."""

from __future__ import annotations

import os
import ssl
from datetime import UTC, datetime
from pathlib import Path

import httpx
import pytest
from click.testing import CliRunner
from starlette.responses import Response

from appliance.cli.cluster.secret import pass_certificate
from appliance.daemon.web_tls import WebTls
from appliance.model import NODE_HOST
from appliance.security.keyring import Keyring
from appliance.security.web_certificate import PASSED_CERTIFICATE, load_pair
from appliance.web.server.port import WebServer
from tests.daemon.test_web_tls import ADDRESS, AUTHORITY, NAME, keyring_of, served
from tests.public_ca import PublicCa

CA = PublicCa()
HOST = "sensors.example.org"


@pytest.fixture
def tls(tmp_path: Path) -> WebTls:
    return WebTls(keyring_of(tmp_path, 1), "raftberry-cluster", str)


def load(tls: WebTls, live: Path, host: str = HOST, runtime: str = "") -> str:
    """Load the files, and return the problem."""
    tls.load_owners(lambda: load_pair(f"{live}/fullchain.pem", f"{live}/privkey.pem", runtime))
    return tls.owners_problem(host, datetime.now(UTC))


async def status_at(tls: WebTls, scheme: str = "https") -> int:
    """Ask for HOST, and trust only the public root."""
    trusted = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    trusted.load_verify_locations(cadata=CA.root_pem)
    web = WebServer(Response(), f"{ADDRESS}:0", tls=tls.context_for, is_tls_optional=tls.is_optional)
    async with web, httpx.AsyncClient(verify=trusted, trust_env=False, timeout=None) as http:
        return (
            await http.get(f"{scheme}://{ADDRESS}:{web.port}", extensions={"sni_hostname": HOST})
        ).status_code


@pytest.mark.parametrize(("name", "is_rsa"), [(HOST.upper(), True), ("*.example.org", False)])
async def test_the_owners_chain_is_served_and_the_clusters_names_keep_their_ca(
    tls, tmp_path, name, is_rsa
) -> None:
    before = await served(tls)
    assert load(tls, CA.issue(tmp_path, name, NAME, "localhost", is_rsa=is_rsa)) == ""
    assert (await status_at(tls), await status_at(tls, "http"), tls.fingerprint(HOST)) == (200, 307, b"")
    assert await served(tls) == before


async def test_a_port_without_encryption_goes_on_answering_plain_http(tmp_path) -> None:
    tls = WebTls(Keyring(tmp_path), "", str, is_optional=True)
    assert "No such file" in load(tls, tmp_path)
    assert await status_at(tls, "http") == 200
    assert load(tls, CA.issue(tmp_path, HOST)) == ""
    assert (await status_at(tls), await status_at(tls, "http")) == (200, 200)


@pytest.mark.parametrize(
    ("name", "spoil", "words"),
    [
        ("privkey.pem", lambda _: None, "privkey.pem cannot be read: No such file"),
        ("privkey.pem", Path.touch, "holds no key"),
        ("privkey.pem", os.mkfifo, "not a regular file"),
        ("privkey.pem", lambda file: file.symlink_to(CA.issue(file.parent, HOST) / file.name), "not the key"),
        ("fullchain.pem", lambda file: file.write_bytes(bytes(2**20)), "holds no certificate"),
        ("fullchain.pem", lambda file: file.write_bytes(bytes(2**20 + 1)), "at most 1 MiB"),
    ],
)
async def test_an_unfit_renewal_is_named_and_leaves_the_last_certificate(
    tls, tmp_path, name, spoil, words
) -> None:
    live = CA.issue(tmp_path, HOST)
    load(tls, live)
    (live / name).unlink()
    spoil(live / name)
    assert words in load(tls, live)
    assert await status_at(tls) == 200
    assert load(tls, CA.issue(tmp_path, HOST)) == ""


@pytest.mark.parametrize(
    ("name", "days", "host", "words"),
    [
        (HOST, -1, HOST, "expired on"),
        ("*.example.org", 1, "example.org", "is not for example.org"),
        ("*.example.org", 1, "a.b.example.org", "is not for a.b"),
        (NAME, 1, "", f"{NAME} keeps the cluster's"),
    ],
)
def test_a_certificate_that_leaves_the_warning_is_a_problem(tls, tmp_path, name, days, host, words) -> None:
    assert words in load(tls, CA.issue(tmp_path, name, days=days), host)


def test_root_passes_on_a_sound_pair_or_the_reason_and_no_other_content(tls, tmp_path) -> None:
    both = tmp_path / "both.pem"
    environment = {"RUNTIME_DIRECTORY": str(tmp_path), "RAFTBERRY_WEB__CERTIFICATE_FILE": str(both)}
    pair = "".join(file.read_text() for file in CA.issue(tmp_path, HOST).iterdir())
    for content, problem in (("", f"{both} holds no certificate in PEM format"), (pair, "")):
        both.write_text(f"\ufeff{content}for root only\n", newline="\r\n")
        assert CliRunner().invoke(pass_certificate, env=environment).exit_code == 0
        assert load(tls, tmp_path / "hidden", runtime=str(tmp_path)) == problem
        assert "for root only" not in (tmp_path / PASSED_CERTIFICATE).read_text()
        assert (tmp_path / PASSED_CERTIFICATE).stat().st_mode & 0o777 == 0o600


def test_a_file_that_is_replaced_after_its_check_is_checked_again(tls, tmp_path, monkeypatch) -> None:
    live = CA.issue(tmp_path, HOST)
    chain = live / "fullchain.pem"
    (large := tmp_path / "large").write_bytes(chain.read_bytes() + b"\n" * 2**20)
    real_stat = Path.stat

    def stat_and_replace(path, **options):
        found = real_stat(path, **options)
        if path == chain:
            large.replace(chain)
        return found

    with monkeypatch.context() as patch:
        patch.setattr(Path, "stat", stat_and_replace)
        assert "at most 1 MiB" in load(tls, live)


def test_root_writes_through_no_link_in_the_services_folder(tmp_path) -> None:
    (other := tmp_path / "other").write_text("kept")
    (tmp_path / PASSED_CERTIFICATE).symlink_to(other)
    environment = {"RUNTIME_DIRECTORY": str(tmp_path), "RAFTBERRY_WEB__CERTIFICATE_FILE": f"{tmp_path}/none"}
    assert CliRunner().invoke(pass_certificate, env=environment).exit_code == 0
    assert (other.read_text(), (tmp_path / PASSED_CERTIFICATE).is_symlink()) == ("kept", False)


@pytest.mark.parametrize(
    ("headers", "status"),
    [({"host": HOST}, 400), ({"x-forwarded-proto": "https"}, 400), ({"host": f"{HOST}:7442"}, 307)],
)
async def test_a_proxy_that_speaks_plain_http_is_not_redirected_to_itself(tls, headers, status) -> None:
    web = WebServer(Response(), f"{ADDRESS}:0", tls=tls.context_for, public_url=f"https://{HOST}/sensors/")
    async with web, httpx.AsyncClient(trust_env=False, timeout=None) as http:
        answer = await http.get(f"http://{ADDRESS}:{web.port}", headers=headers)
    assert (answer.status_code, "proxy" in answer.text) == (status, status == 400)


@pytest.mark.parametrize("is_optional", [False, True])
async def test_the_name_that_the_sdk_asks_for_keeps_the_clusters_ca(tmp_path, is_optional) -> None:
    tls = WebTls(keyring_of(tmp_path, 1), "", str, is_optional=is_optional)
    assert load(tls, CA.issue(tmp_path, HOST)) == ""
    trusted = ssl.create_default_context(cadata=AUTHORITY.pem.decode())
    web = WebServer(Response(), f"{ADDRESS}:0", tls=tls.context_for, is_tls_optional=is_optional)
    async with web, httpx.AsyncClient(verify=trusted, trust_env=False, timeout=None) as http:
        answer = await http.get(f"https://{ADDRESS}:{web.port}", extensions={"sni_hostname": NODE_HOST})
    assert (answer.status_code, await status_at(tls)) == (200, 200)
