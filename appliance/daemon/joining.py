"""Leaves a cluster of one to join another. An intent on disk lets each step be repeated after an interruption.

    1. the intent is written (DATA/security/JOIN): from now on the node only joins, now and after a restart
       (another host or invite starts step 2 again, because the first one may be mistyped; `join --cancel` removes it)
    2. the CA is fetched and compared with the invite's fingerprint; the invite is proven; the answer is written into
       the intent. After a final refusal the intent is removed, and the node continues with its data unchanged
    3. the readings of wired sensors are saved (wired/carried.py); the node's data is deleted, or set aside if it may
       hold other readings; a new directory with the intent's member id replaces it; certificate and members are
       written into it; the intent is removed; the node starts as a learner

Invariant: data is deleted only after the cluster has accepted the node and the answer is on disk. Called by serve.py;
loop thread.
"""

from __future__ import annotations

import asyncio
import base64
import json
import logging
import random
from collections.abc import Sequence
from pathlib import Path
from typing import Any, Final

from msgspec import Struct
from msgspec.structs import asdict, replace

from appliance import features
from appliance.api.services.local import JoinProgress
from appliance.config.load import Config
from appliance.errors import CorruptData, DataDirectoryRefused, RaftberryError
from appliance.host.daemon_threads import in_daemon_thread
from appliance.ingest.wired import carried
from appliance.model import ClusterId, Configuration, MachineId, Member, MemberId, hex_id
from appliance.node.access.tokens import parse_invite
from appliance.security.keyring import SECURITY_DIRECTORY, Authority, Keyring
from appliance.security.proof import JoinClaim, invite_public_key, make_request, sign_claim
from appliance.storage.directory import DataDirectory, discard, discarded_name
from appliance.storage.files import make_directory, remove, write_file
from appliance.storage.identity import stored_name
from appliance.times.retry_delay import RetryDelay
from appliance.tools.calls import joining as exchange
from appliance.util.addresses import join_address, split_address
from raftberry.v1 import join_pb2
from raftberry_grpc.authority import fetch_authority

log = logging.getLogger(__name__)

JOIN_FILE: Final = "JOIN"
ACCEPTED_STATE: Final = "accepted: replacing this node's data"
RETRY_DELAY_S_MIN: Final = 0.5
"""The first retry delay. It is short, because the owner waits at the terminal."""

RETRY_DELAY_S_MAX: Final = 30.0
"""The cap of the backoff: how late a join continues after an unreachable cluster has returned."""


class Intent(Struct, frozen=True):
    """The state of a join or rebuild, stored as the file JOIN so that it survives a power cut.

    `host` and `port` are the client port of the member to ask. `answer` is the JoinResponse in base64, once the cluster
    has accepted. A join by the cluster's secret has no `invite` (founding/by_secret.py).
    """

    host: str
    port: int
    invite: str
    member_id: int
    advertised_host: str
    key_pem: str
    request_der: str
    authority_pem: str = ""
    answer: str = ""
    old_member_id: int = 0
    """The old id of a node that is rebuilt (rebuilding.py). It has no invite, but the old id's certificate."""

    cluster_id: int = 0
    peers: Sequence[tuple[int, str, str]] = ()
    """The members that can admit it again, as (member id, name, peer address)."""

    name: str = ""
    """The name of the member that this node becomes. Empty for the configured name."""

    carries_wired: bool = False
    """Whether the readings of wired sensors go with the node into its new cluster."""

    keeps_data: bool = False
    """Whether the old data is set aside, not deleted. The owner cannot always know that no other node has it."""

    is_moved: bool = False
    """Whether the rebuild is for an SD card in another board. It is dropped if the card may vote again first."""

    stays_out: bool = False
    """Whether the node was stopped when the owner gave the join. A refusal must not bring its old cluster back."""

    displaced: dict[str, Any] | None = None
    """The fields of a rebuild's intent that this join has replaced. The cluster may have accepted that request."""

    def __repr__(self) -> str:
        return f"Intent({self.host}:{self.port}, {hex_id(self.member_id)})"

    @property
    def is_rebuild(self) -> bool:
        return bool(self.old_member_id)

    @property
    def endpoint(self) -> str:
        return join_address(self.host, self.port)

    def corrected(self, *, host: str, port: int, invite: str, advertised_host: str) -> Intent:
        """Return a copy with another host or invite, for an owner who types `join` again.

        The member id and the key stay, because the cluster may already know them.
        """
        return replace(
            self,
            host=host,
            port=port,
            invite=invite,
            advertised_host=advertised_host or self.advertised_host,
            authority_pem=self.authority_pem if invite == self.invite else "",
        )


def new_intent(rng: random.Random, name: str, advertised_host: str) -> Intent:
    """Return an intent with a new member id and key, which names no cluster yet."""
    key_pem, request_der = make_request()
    return Intent(
        host="",
        port=0,
        invite="",
        member_id=rng.getrandbits(64) or 1,
        advertised_host=advertised_host,
        key_pem=key_pem.decode(),
        request_der=base64.b64encode(request_der).decode(),
        name=name,
    )


def read_intent(data: Path) -> Intent | None:
    """Return the intent of an unfinished join, or None. Raises DataDirectoryRefused."""
    path = data / SECURITY_DIRECTORY / JOIN_FILE
    if not path.exists():
        return None
    try:
        return Intent(**json.loads(path.read_bytes()))
    except (ValueError, TypeError) as error:
        raise DataDirectoryRefused(f"{path}: {error}; remove it, then join again") from error


def write_intent(data: Path, intent: Intent) -> None:
    """Write the intent to disk atomically."""
    folder = data / SECURITY_DIRECTORY
    make_directory(folder)
    write_file(folder / JOIN_FILE, json.dumps(asdict(intent), sort_keys=True).encode())


def forget_intent(data: Path) -> None:
    """Delete the intent's file."""
    remove(data / SECURITY_DIRECTORY / JOIN_FILE)


def withdraw_intent(data: Path, intent: Intent) -> None:
    """Delete the intent of a failed or cancelled join, or restore the rebuild intent that it had replaced."""
    if intent.displaced:
        write_intent(data, Intent(**intent.displaced))
    else:
        forget_intent(data)


class Joiner:
    """Asks a cluster to admit this node, with retries, until it accepts or refuses for good (step 2)."""

    retry_delay_s_max = RETRY_DELAY_S_MAX

    def __init__(self, config: Config, intent: Intent, rng: random.Random) -> None:
        self._config = config.named(intent.name)
        self._intent = intent
        self._rng = rng
        self._endpoint = intent.endpoint
        self._is_replaced = False
        self.progress = JoinProgress(is_active=True, state=f"joining through {self._endpoint}")

    def abandon(self) -> None:
        """Make the joiner stop and never write its intent again, because the join was corrected or cancelled."""
        self._is_replaced = True

    async def run(self) -> str:
        """Retry the join until the cluster's acceptance is on disk or `abandon` is called, and return "".

        After a final refusal, withdraw the intent and return the reason.
        """
        delay_s = RetryDelay(RETRY_DELAY_S_MIN, self.retry_delay_s_max)
        while not (self._intent.answer or self._is_replaced):
            try:
                await self._step()
            except RaftberryError as error:
                if self._is_replaced:
                    break
                if exchange.is_final(error):
                    await self._give_up(str(error))
                    return str(error)
                if str(error) not in self.progress.state:
                    log.warning("not joined yet, trying again: %s", error)
                self.progress = replace(self.progress, state=f"trying on: {error}")
                await asyncio.sleep(delay_s.take() * self._rng.uniform(0.5, 1.0))
        if self._intent.answer:
            self.progress = replace(self.progress, state=ACCEPTED_STATE)
        return ""

    async def _give_up(self, reason: str) -> None:
        """Withdraw the intent. A node that stays out waits instead, until the owner's next command ends the phase."""
        log.error("did not join: %s", reason)
        if self._intent.stays_out:
            self.progress = replace(self.progress, failure=reason)
            await asyncio.Event().wait()
        self._withdraw()

    def _withdraw(self) -> None:
        if not self._is_replaced:
            withdraw_intent(self._config.data, self._intent)

    async def _step(self) -> None:
        """Fetch the cluster's CA if the intent lacks it, or else send the join request. Store the result in the intent.

        The result is written on the loop, so that it cannot race with a replacement of the intent.
        """
        fingerprint = parse_invite(self._intent.invite).fingerprint
        authority = _stored_authority(self._intent)
        if authority is None or authority.fingerprint != fingerprint:
            self._report_progress(f"asking {self._endpoint} for its CA")
            authority_pem = await in_daemon_thread(fetch_authority, self._endpoint, fingerprint)
            self._update_intent(authority_pem=authority_pem.decode())
            return
        self._report_progress(f"asking {self._endpoint} to be taken in as {self._config.node.name}")
        request = self._request(authority)
        response = await in_daemon_thread(exchange.join, self._endpoint, authority.pem, request)
        self._update_intent(answer=base64.b64encode(response.SerializeToString()).decode())

    def _request(self, authority: Authority) -> join_pb2.JoinRequest:
        """Build the JoinRequest, signed with the invite's secret."""
        intent = self._intent
        invite = parse_invite(intent.invite)
        request_der = base64.b64decode(intent.request_der)
        claim = JoinClaim(
            fingerprint=authority.fingerprint,
            member_id=MemberId(intent.member_id),
            name=self._config.node.name,
            peer_address=self._peer_address(),
            request_der=request_der,
        )
        return join_pb2.JoinRequest(
            member_id=hex_id(intent.member_id),
            name=claim.name,
            peer_address=claim.peer_address,
            certificate_request=request_der,
            invite_public_key=invite_public_key(invite.secret),
            signature=sign_claim(invite.secret, claim),
            feature_level=features.LEVEL,
        )

    def _peer_address(self) -> str:
        listening = self._config.listening(self._intent.advertised_host)
        return listening.advertised_peer_address

    def _update_intent(self, **changes: Any) -> None:
        """Change fields of the intent and write it to disk, unless another intent has replaced it."""
        if self._is_replaced:
            return
        self._intent = replace(self._intent, **changes)
        write_intent(self._config.data, self._intent)

    def _report_progress(self, state: str) -> None:
        """Log a step of the join, and show it to `raftberry join`."""
        self.progress = replace(self.progress, state=state)
        log.info("%s", state)


def _stored_authority(intent: Intent) -> Authority | None:
    """Return the first certificate in the intent, or None if there is none.

    Check it before use: a stored intent may hold the whole text that a node had sent, of which only a part was hashed.
    """
    try:
        return Authority.parse(intent.authority_pem.encode())
    except ValueError:
        return None


def save_wired_readings(config: Config, intent: Intent, machine_id: MachineId) -> None:
    """Save the wired sensors' readings to a file for the new cluster, if the intent asks for that. Blocks.

    It begins step 3, and does nothing if the file exists.
    """
    file = carried.path_of(config.data, intent.member_id)
    name = stored_name(config.data)
    if not intent.carries_wired or file.exists() or not name:
        return
    try:
        with _open(config.named(name), intent, machine_id) as directory:
            carried.save(directory, file)
    except DataDirectoryRefused as error:
        log.error("the readings of wired sensors are not carried over: %s", error)


def complete(config: Config, intent: Intent, machine_id: MachineId) -> None:
    """Finish an accepted join: replace the data directory by that of the new member, and install its certificate.

    This is step 3. Each part can be repeated after a power cut, and the intent is removed last.
    """
    assert intent.answer
    save_wired_readings(config, intent, machine_id)
    config = config.named(intent.name)
    response = join_pb2.JoinResponse.FromString(base64.b64decode(intent.answer))
    cluster_id = ClusterId(int(response.cluster_id, 16))
    members = tuple(
        Member(
            MemberId(int(member.member_id, 16)), member.name, member.number, member.peer_address, member.voter
        )
        for member in sorted(response.members, key=lambda member: int(member.member_id, 16))
    )
    if not _has_new_directory(config, intent, machine_id):
        discard(config.data, keep_in=discarded_name(MemberId(intent.member_id)) if intent.keeps_data else "")
    with _open(config, intent, machine_id) as directory:
        directory.join(cluster_id, Configuration(response.members_version, members))
    keyring = Keyring(config.data)
    authority = Authority.parse(intent.authority_pem.encode()) if intent.authority_pem else keyring.authority
    if response.certificate_pem and authority is not None:
        keyring.install(authority, intent.key_pem.encode(), response.certificate_pem)
        if intent.is_rebuild:
            # A rebuilt node keeps its chosen address. By that it notices if the machine has lost it meanwhile.
            keyring.set_advertised_host(intent.advertised_host)
        else:
            keyring.open_to_network(intent.advertised_host)
    forget_intent(config.data)
    log.info("joined cluster=%s member=%s", response.cluster_id, hex_id(intent.member_id))


def _has_new_directory(config: Config, intent: Intent, machine_id: MachineId) -> bool:
    """Return whether the data directory already has the intent's member id, as after an interrupted `complete`."""
    try:
        with _open(config, intent, machine_id) as directory:
            return directory.identity.member_id == intent.member_id
    except (DataDirectoryRefused, CorruptData):
        # The directory is damaged, quarantined or has another name. It will be given up anyway.
        return False


def _open(config: Config, intent: Intent, machine_id: MachineId) -> DataDirectory:
    """Open the data directory. An empty one is created with the intent's member id."""
    return DataDirectory.open(
        config.data,
        name=config.node.name,
        machine_id=machine_id,
        founders=config.fixed_founders,
        draw_member_id=lambda: intent.member_id,
    )


def endpoint_of(host: str, default_port: int) -> tuple[str, int]:
    """Return (host, port) for HOST, HOST:PORT or [IPV6]:PORT. Raises ConfigurationError."""
    is_bare = ":" not in host or (host.count(":") > 1 and not host.startswith("["))
    return split_address(join_address(host, default_port) if is_bare else host, what="HOST")
