"""Which certificate a browser gets at the web port, on real sockets."""

from __future__ import annotations

import asyncio
import hashlib
import ssl
from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec
from starlette.responses import Response

from appliance.daemon.web_tls import WebTls
from appliance.model import ClusterId, MemberId
from appliance.security.keyring import Authority, Keyring
from appliance.security.profile import build_authority, member_of
from appliance.security.shared import shared_certificate
from appliance.web.server.port import WebServer

NAME = "raftberry-cluster.local"
ADDRESS = "127.0.0.1"
KEY = ec.derive_private_key(7, ec.SECP256R1())
AUTHORITY = Authority(build_authority(KEY, "0000000000000001", serial=1), KEY)


def keyring_of(folder: Path, number: int) -> Keyring:
    (folder / str(number)).mkdir()
    keyring = Keyring(folder / str(number))
    keyring.set_authority(AUTHORITY)
    keyring.ensure(
        cluster_id=ClusterId(1),
        member_id=MemberId(number),
        name=f"pi-{number}",
        hosts=["localhost", ADDRESS, NAME],
    )
    return keyring


async def served(tls: WebTls) -> dict[str, bytes]:
    """Return the fingerprint for each host. The client checks CA and host, as a program does."""
    web = WebServer(Response(), f"{ADDRESS}:0", tls=tls.context_for)
    await web.start()
    checking = ssl.create_default_context(cadata=AUTHORITY.pem.decode())
    checking.verify_flags |= ssl.VERIFY_X509_STRICT
    found = {}
    for host in (NAME, ADDRESS, "localhost"):
        _, writer = await asyncio.open_connection(ADDRESS, web.port, ssl=checking, server_hostname=host)
        found[host] = hashlib.sha256(writer.get_extra_info("ssl_object").getpeercert(True)).digest()
        writer.transport.abort()
        assert found[host] == tls.fingerprint(host)
    await web.stop()
    return found


async def test_the_shared_name_and_address_have_one_certificate_on_all_nodes(tmp_path: Path) -> None:
    first, second = [
        await served(WebTls(keyring_of(tmp_path, n), "raftberry-cluster", lambda: ADDRESS)) for n in (1, 2)
    ]
    assert {host for host in first if first[host] == second[host]} == {NAME, ADDRESS}


async def test_setting_the_shared_address_leaves_the_certificate_of_the_name(tmp_path: Path) -> None:
    address = ""
    tls = WebTls(keyring_of(tmp_path, 1), "raftberry-cluster", lambda: address)
    before = await served(tls)
    address = ADDRESS
    tls.reload()
    after = await served(tls)
    assert {host for host in before if before[host] != after[host]} == {ADDRESS}


async def test_a_node_without_the_key_of_the_ca_serves_its_own_certificate(tmp_path: Path) -> None:
    keyring = keyring_of(tmp_path, 1)
    keyring.set_authority(Authority.parse(AUTHORITY.pem))
    tls = WebTls(keyring, "raftberry-cluster", lambda: ADDRESS)
    assert len(set((await served(tls)).values())) == 1
    keyring.set_authority(AUTHORITY)
    assert len(set((await served(tls)).values())) == 3


def test_a_shared_certificate_keeps_its_bytes_and_makes_no_member() -> None:
    certificate = x509.load_pem_x509_certificate(shared_certificate(AUTHORITY, [NAME]).chain_pem)
    assert (
        certificate.fingerprint(hashes.SHA256()).hex()
        == "0bdeea5fb54a3fcb55dde1b326151a966f13c8957721a1dc52bad55e73a1c2a1"
    )
    assert member_of(certificate) == ""
