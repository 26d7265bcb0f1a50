"""secret: commands for the cluster's secret. They need no node."""

from __future__ import annotations

import os
import secrets
from pathlib import Path

import click

from appliance.cli.common import note
from appliance.config.load import load
from appliance.errors import ConditionFailed, ConfigurationError, InvalidArgument
from appliance.node.access.tokens import SECRET_BYTES, Secret, format_token, parse_secret
from appliance.security.cluster_secret import PASSED_FILE, create_secret, load_authority, read_secret
from appliance.security.web_certificate import PASSED_CERTIFICATE, read_pair


@click.group()
def secret() -> None:
    """Make the secret from which devices form a secured cluster, its tokens and its certificate. No node is needed.

    \b
    Example: raftberry secret create cluster.secret
    """


@secret.command()
@click.argument("file", type=click.Path(path_type=Path))
def create(file: Path) -> None:
    """Write a new secret to FILE, which only you can read. An existing file is never overwritten.

    Give every device a copy, and name it as cluster.secret_file. Whoever has it can become a member.

    \b
    Example: raftberry secret create cluster.secret
    """
    _write_new(file, create_secret())
    note(
        f"made {click.format_filename(file)}; keep it safe: whoever has it can become a member of the cluster"
    )


@secret.command()
@click.argument("file", type=click.Path(path_type=Path))
def token(file: Path) -> None:
    """Print a new token for the cluster of the secret in FILE. It reveals nothing of the secret.

    The token is valid once `raftberry token create NAME --from-file TOKEN_FILE` has given it rights.

    \b
    Example: raftberry secret token cluster.secret > pump.token
    """
    click.echo(format_token(Secret(load_authority(file).fingerprint, secrets.token_bytes(SECRET_BYTES))))


@secret.command()
@click.argument("file", type=click.Path(path_type=Path))
def ca(file: Path) -> None:
    """Print the certificate of the CA of the secret in FILE. Programs need it beside their token. It is not a secret.

    \b
    Example: raftberry secret ca cluster.secret > raftberry-ca.pem
    """
    click.echo(load_authority(file).pem.decode("ascii"), nl=False)


@click.command()
def pass_secret() -> None:
    """Copy cluster.secret_file to where the service's user can read it. The unit runs this as root."""
    config = load(path=None, environment=os.environ, flags={})
    if config.cluster.secret_file and config.runtime_directory:
        text = read_secret(Path(config.cluster.secret_file))
        try:
            parse_secret(text)
        except InvalidArgument:
            # A link may have led to any file of root. The node reports an empty copy as no secret, too.
            text = ""
        _pass(Path(config.runtime_directory, PASSED_FILE), text)


@click.command()
def pass_certificate() -> None:
    """Copy the web port's certificate and key to where the service's user can read them. The unit runs this as root."""
    config = load(path=None, environment=os.environ, flags={})
    if config.web.certificate_file and config.runtime_directory:
        try:
            text = read_pair(config.web.certificate_file, config.web.key_file).decode()
        except ConfigurationError as error:
            # The node itself would only find that it may not read the files.
            text = str(error)
        _pass(Path(config.runtime_directory, PASSED_CERTIFICATE), text)


def _pass(file: Path, text: str) -> None:
    """Write a file that only the owner of its folder can read."""
    file.unlink(missing_ok=True)
    _write_new(file, text, owner=file.parent.stat().st_uid)


def _write_new(file: Path, text: str, owner: int = -1) -> None:
    """Write a line to a new file with mode 600. A link counts as an existing file."""
    try:
        descriptor = os.open(file, os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_SYNC, 0o600)
    except FileExistsError:
        raise ConditionFailed(
            f"{file} exists already, and a cluster may need it: nothing was changed"
        ) from None
    with open(descriptor, "w", encoding="utf-8") as out:
        # Not by its name, under which the folder's owner may have put another file by now.
        os.fchown(descriptor, owner, -1)
        out.write(f"{text}\n")
