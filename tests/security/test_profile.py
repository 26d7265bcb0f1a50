"""Certificates, keys and proofs: their contents, their renewal, and the input they refuse."""

from __future__ import annotations

import hashlib
from datetime import UTC, datetime
from pathlib import Path

import pytest
from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import ec

from appliance.errors import DataDirectoryRefused, InvalidArgument, PermissionDenied
from appliance.model import ClusterId, MemberId, member_host, member_uri
from appliance.security import profile, proof
from appliance.security.keyring import AUTHORITY_FILE, NODE_FILE, Authority, Keyring
from appliance.security.proof import JoinClaim

CLUSTER, MEMBER = ClusterId(0xAB), MemberId(0xCD)
KEY = ec.derive_private_key(7, ec.SECP256R1())
SEED = b"\x05" * 32


def ensure(keyring: Keyring, **changes: object) -> bool:
    arguments: dict[str, object] = {
        "cluster_id": CLUSTER, "member_id": MEMBER, "name": "pi-1", "hosts": ["localhost"],
    }  # fmt: skip
    return keyring.ensure(**(arguments | changes))  # type: ignore[arg-type]


@pytest.fixture
def keyring(tmp_path: Path) -> Keyring:
    ring = Keyring(tmp_path)
    ring.found(CLUSTER)
    assert ensure(ring)
    return ring


def certificate_of(ring: Keyring) -> x509.Certificate:
    assert ring.certificate is not None
    return ring.certificate


def claim(**changes: object) -> JoinClaim:
    fields: dict[str, object] = {
        "fingerprint": b"f" * 16, "member_id": MEMBER, "name": "pi-2", "peer_address": "h:1", "request_der": b"r",
    }  # fmt: skip
    return JoinClaim(**(fields | changes))  # type: ignore[arg-type]


def test_the_profile_of_certificates_is_golden() -> None:
    authority = profile.build_authority(KEY, f"{CLUSTER:016x}", serial=1)
    node = profile.build_node(
        authority,
        KEY,
        ec.derive_private_key(9, ec.SECP256R1()).public_key(),
        cluster_id=CLUSTER,
        member_id=MEMBER,
        name="pi-1",
        hosts=["localhost", "10.0.0.1"],
        end=datetime(2030, 1, 1, tzinfo=UTC),
        serial=2,
    )
    assert [hashlib.sha256(one.tbs_certificate_bytes).hexdigest() for one in (authority, node)] == [
        "e96256ea86d50e15a3c66e4dc9f9fe5b0ed4dc9d35b7f924918286bc24e4eac0",
        "092422f75a5300a70b17d9b75f8d8dade419e3050c0da164c32c5ca97520485c",
    ]
    assert profile.member_of(node) == "raftberry://00000000000000ab/member/00000000000000cd"
    assert profile.host_names(node) == ["localhost", "10.0.0.1"]
    names = node.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    assert names.get_values_for_type(x509.DNSName) == [
        "00000000000000cd.member.00000000000000ab.raftberry.internal",
        "raftberry.internal",
        "localhost",
    ]
    node.verify_directly_issued_by(authority)


def test_a_certificate_begins_in_1970_and_its_ca_never_ends(keyring: Keyring) -> None:
    assert keyring.authority is not None
    assert certificate_of(keyring).not_valid_before_utc == datetime(1970, 1, 1, tzinfo=UTC)
    assert keyring.authority.certificate.not_valid_before_utc == datetime(1970, 1, 1, tzinfo=UTC)
    assert keyring.authority.certificate.not_valid_after_utc.year == 9999


@pytest.mark.parametrize("year", [1970, 2023, 2026, 2030, 2099])
def test_own_and_signed_certificates_are_valid_for_any_clock(keyring: Keyring, year: int) -> None:
    signed = keyring.sign_request(
        proof.make_request()[1], cluster_id=CLUSTER, member_id=MemberId(5), name="pi-2", hosts=[]
    )
    for one in (certificate_of(keyring), x509.load_pem_x509_certificate(signed)):
        assert one.not_valid_before_utc <= datetime(year, 1, 1, tzinfo=UTC) < one.not_valid_after_utc


def test_a_certificate_of_an_earlier_version_is_replaced_once(
    keyring: Keyring, monkeypatch: pytest.MonkeyPatch
) -> None:
    with monkeypatch.context() as earlier:
        earlier.setattr("appliance.security.keyring.NODE_END", datetime(2029, 1, 1, tzinfo=UTC))
        assert ensure(keyring)
    material = keyring.material
    assert ensure(keyring)
    assert keyring.material is not material
    assert not ensure(keyring)


@pytest.mark.parametrize(
    "change", [{"member_id": MemberId(1)}, {"hosts": ["a", "b"]}, {"cluster_id": ClusterId(9)}]
)
def test_a_changed_identity_or_host_gets_a_new_certificate(
    keyring: Keyring, change: dict[str, object]
) -> None:
    assert ensure(keyring, **change)


def test_another_cluster_gets_a_new_ca_and_the_same_cluster_keeps_its_ca(keyring: Keyring) -> None:
    assert keyring.authority is not None
    before = keyring.authority.fingerprint
    keyring.found(CLUSTER)
    assert keyring.authority.fingerprint == before
    keyring.found(ClusterId(1))
    assert keyring.authority.fingerprint != before
    assert not keyring.has_material


def test_files_are_read_back_and_only_their_owner_can_read_them(keyring: Keyring) -> None:
    again = Keyring(keyring.path.parent)
    assert again.authority is not None
    assert again.authority.key is not None
    assert again.material == keyring.material
    assert {oct(file.stat().st_mode & 0o777) for file in keyring.path.iterdir()} == {"0o600"}
    assert oct(keyring.path.stat().st_mode & 0o777) == "0o700"


@pytest.mark.parametrize("name", [AUTHORITY_FILE, NODE_FILE])
@pytest.mark.parametrize("content", [b"", b"nonsense", b"-----BEGIN CERTIFICATE-----\nAAAA\n"])
def test_a_damaged_file_is_refused_with_instructions_and_an_empty_one_counts_as_missing(
    keyring: Keyring, name: str, content: bytes
) -> None:
    (keyring.path / name).write_bytes(content)
    if content:
        with pytest.raises(DataDirectoryRefused, match=f"{name} is corrupt: .*delete it"):
            Keyring(keyring.path.parent)
    else:
        assert not Keyring(keyring.path.parent).has_material


def test_a_key_that_is_not_that_of_its_certificate_is_refused(keyring: Keyring) -> None:
    pem = (keyring.path / NODE_FILE).read_bytes()
    other = profile.pem_of_key(KEY)
    end = b"-----END PRIVATE KEY-----\n"
    (keyring.path / NODE_FILE).write_bytes(other + pem.partition(end)[2])
    with pytest.raises(DataDirectoryRefused, match="key is not that of the certificate"):
        Keyring(keyring.path.parent)


def test_a_node_without_the_ca_key_keeps_its_certificate_until_it_gets_the_key(
    keyring: Keyring, tmp_path: Path
) -> None:
    assert keyring.authority is not None
    joined = Keyring(tmp_path / "other")
    (tmp_path / "other").mkdir()
    key_pem, request_der = proof.make_request()
    certificate = keyring.sign_request(
        request_der,
        cluster_id=CLUSTER,
        member_id=MemberId(5),
        name="pi-2",
        hosts=["localhost"],
    )
    joined.install(Authority(keyring.authority.certificate, None), key_pem, certificate)
    assert not ensure(joined, hosts=["another"])
    assert b"PRIVATE" not in (joined.path / AUTHORITY_FILE).read_bytes()
    joined.set_authority(keyring.authority)
    assert ensure(joined, member_id=MemberId(6))
    assert member_uri(CLUSTER, MemberId(6)) == profile.member_of(certificate_of(joined))
    assert member_host(CLUSTER, MemberId(6)).startswith("0000000000000006.")


def test_a_proof_is_valid_only_for_the_claim_that_was_signed() -> None:
    public_key, signature = proof.invite_public_key(SEED), proof.sign_claim(SEED, claim())
    proof.check_claim(public_key, claim(), signature)
    for other in (
        claim(fingerprint=b"g" * 16),
        claim(member_id=MemberId(1)),
        claim(name="pi-3"),
        claim(peer_address="h:2"),
        claim(request_der=b"s"),
        # Lengths are signed too, so no character can move from one field to the next.
        claim(name="pi-2h", peer_address=":1"),
    ):
        with pytest.raises(PermissionDenied):
            proof.check_claim(public_key, other, signature)
    other_key = proof.invite_public_key(b"\x06" * 32)
    for wrong_key, wrong_signature in ((other_key, signature), (public_key, b""), (b"", b"")):
        with pytest.raises(PermissionDenied):
            proof.check_claim(wrong_key, claim(), wrong_signature)


def test_the_signed_bytes_are_golden() -> None:
    assert claim().signed_bytes() == (
        b"raftberry join 1\0" + b"f" * 16 + b"\0\0\0\0\0\0\0\xcd" + hashlib.sha256(b"r").digest()
        + b"\0\x04pi-2" + b"\0\x03h:1"
    )  # fmt: skip
    assert (
        proof.invite_public_key(SEED).hex()
        == "6e7a1cdd29b0b78fd13af4c5598feff4ef2a97166e3ca6f2e4fbfccd80505bf1"
    )


def test_a_request_that_its_key_did_not_sign_is_refused() -> None:
    _, request = proof.make_request()
    assert proof.key_of_request(request).curve.name == "secp256r1"
    broken = request[:-1] + bytes([request[-1] ^ 1])
    for bad in (broken, b"", b"nonsense"):
        with pytest.raises(InvalidArgument):
            proof.key_of_request(bad)
