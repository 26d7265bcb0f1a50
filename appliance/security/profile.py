"""The contents of our certificates. No other module decides them.

    CA     P-256, CN `raftberry CLUSTER` or `raftberry secret SERIAL`, path length 0, valid from 1970 to 9999
    node   P-256, CN its name; URI raftberry://CLUSTER/member/MEMBER; DNS MEMBER.member.CLUSTER.raftberry.internal,
           raftberry.internal and its host names; for servers and clients; valid from 1970 to 2200
    shared P-256, CN its first host; DNS raftberry.internal and its hosts; for servers; valid from 1970 to 9999

Invariant: no certificate depends on a clock, so a node with any clock can connect and learn the time. Access is
revoked by membership, not by dates.
P-256, because gRPC's BoringSSL does not offer Ed25519. Pure functions: callers pass serial numbers. Source:
RFC 5280 (4.1.2.5: 99991231235959Z means no end), CA/Browser profiles for what verifiers expect.
"""

from __future__ import annotations

from collections.abc import Sequence
from datetime import UTC, datetime
from ipaddress import ip_address
from typing import Final

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.asymmetric.types import PrivateKeyTypes
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from appliance.model import NODE_HOST, ClusterId, MemberId, member_host, member_uri

BEGIN: Final = datetime(1970, 1, 1, tzinfo=UTC)
NODE_END: Final = datetime(2200, 1, 1, tzinfo=UTC)
"""The end of a node's certificate. The status has it in nanoseconds of 64 bits, which end in 2262."""

NEVER: Final = datetime(9999, 12, 31, 23, 59, 59, tzinfo=UTC)

COMMON_NAME_LENGTH_MAX: Final = 64
"""The limit of RFC 5280, appendix A."""


def build_authority(key: ec.EllipticCurvePrivateKey, label: str, *, serial: int) -> x509.Certificate:
    """Build the self-signed CA certificate of a cluster. The same arguments give the same bytes."""
    name = _name(f"raftberry {label}")
    identifier = x509.SubjectKeyIdentifier.from_public_key(key.public_key())
    return (
        x509.CertificateBuilder()
        .subject_name(name)
        .issuer_name(name)
        .public_key(key.public_key())
        .serial_number(serial)
        .not_valid_before(BEGIN)
        .not_valid_after(NEVER)
        .add_extension(x509.BasicConstraints(ca=True, path_length=0), critical=True)
        .add_extension(_usage(is_authority=True), critical=True)
        .add_extension(identifier, critical=False)
        .sign(key, hashes.SHA256(), ecdsa_deterministic=True)
    )


def build_node(
    authority: x509.Certificate,
    authority_key: ec.EllipticCurvePrivateKey,
    public_key: ec.EllipticCurvePublicKey,
    *,
    cluster_id: ClusterId,
    member_id: MemberId,
    name: str,
    hosts: Sequence[str],
    end: datetime,
    serial: int,
) -> x509.Certificate:
    """Build a node's certificate. `hosts` are names and addresses in addition to those that every node has."""
    alternatives: list[x509.GeneralName] = [
        x509.UniformResourceIdentifier(member_uri(cluster_id, member_id)),
        x509.DNSName(member_host(cluster_id, member_id)),
        x509.DNSName(NODE_HOST),
        *map(_alternative, hosts),
    ]
    purposes = [ExtendedKeyUsageOID.SERVER_AUTH, ExtendedKeyUsageOID.CLIENT_AUTH]
    builder = _leaf(authority, authority_key, public_key, name, alternatives, purposes)
    return builder.serial_number(serial).not_valid_after(end).sign(authority_key, hashes.SHA256())


def build_shared(
    authority: x509.Certificate,
    authority_key: ec.EllipticCurvePrivateKey,
    public_key: ec.EllipticCurvePublicKey,
    *,
    hosts: Sequence[str],
    serial: int,
) -> x509.Certificate:
    """Build the certificate of hosts that any node may serve. The same arguments give the same bytes."""
    alternatives = [*map(_alternative, hosts), x509.DNSName(NODE_HOST)]
    builder = _leaf(
        authority, authority_key, public_key, hosts[0], alternatives, [ExtendedKeyUsageOID.SERVER_AUTH]
    )
    builder = builder.serial_number(serial).not_valid_after(NEVER)
    return builder.sign(authority_key, hashes.SHA256(), ecdsa_deterministic=True)


def _leaf(
    authority: x509.Certificate,
    authority_key: ec.EllipticCurvePrivateKey,
    public_key: ec.EllipticCurvePublicKey,
    name: str,
    alternatives: list[x509.GeneralName],
    purposes: list[x509.ObjectIdentifier],
) -> x509.CertificateBuilder:
    """Return the builder of a certificate that the CA issues, still without serial number and end.

    The order of the extensions must stay, because it is part of the shared certificate's bytes.
    """
    return (
        x509.CertificateBuilder()
        .subject_name(_name(name))
        .issuer_name(authority.subject)
        .public_key(public_key)
        .not_valid_before(BEGIN)
        .add_extension(x509.SubjectAlternativeName(alternatives), critical=False)
        .add_extension(x509.BasicConstraints(ca=False, path_length=None), critical=True)
        .add_extension(_usage(is_authority=False), critical=True)
        .add_extension(x509.ExtendedKeyUsage(purposes), critical=False)
        .add_extension(
            x509.AuthorityKeyIdentifier.from_issuer_public_key(authority_key.public_key()), critical=False
        )
    )


def host_names(certificate: x509.Certificate) -> list[str]:
    """Return a node certificate's own hosts: its alternative names after the three that every node has."""
    alternatives = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    return [str(one.value) for one in list(alternatives)[3:]]


def member_of(certificate: x509.Certificate) -> str:
    """Return the member URI, or an empty string if there is none."""
    alternatives = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    return next(iter(alternatives.get_values_for_type(x509.UniformResourceIdentifier)), "")


def pem_of_key(key: PrivateKeyTypes) -> bytes:
    return key.private_bytes(
        serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
    )


def pem_of(certificate: x509.Certificate) -> bytes:
    return certificate.public_bytes(serialization.Encoding.PEM)


def _alternative(host: str) -> x509.GeneralName:
    try:
        return x509.IPAddress(ip_address(host))
    except ValueError:
        return x509.DNSName(host)


def _name(text: str) -> x509.Name:
    return x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, text[:COMMON_NAME_LENGTH_MAX])])


def _usage(*, is_authority: bool) -> x509.KeyUsage:
    return x509.KeyUsage(
        digital_signature=not is_authority,
        content_commitment=False,
        key_encipherment=False,
        data_encipherment=False,
        key_agreement=False,
        key_cert_sign=is_authority,
        crl_sign=is_authority,
        encipher_only=False,
        decipher_only=False,
    )
