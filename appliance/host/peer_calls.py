"""The multicast *call* by which a node announces its address to the other members of its cluster.

A call is an mDNS query for the TXT records of `CLUSTER._raftberry-peer._tcp.local`, with the caller's own record as the
known answer: `member=ID` and `port=PORT`. No other program answers or caches it. The caller's host is the source of the
datagram. A forged call only makes a node dial the sender, which must then show the member's certificate.

Invariant: all calls of a cluster have one length and one beginning, so other datagrams are compared and never parsed.
Source: RFC 6762, section 7.1.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from typing import Final

from zeroconf import DNSOutgoing, DNSQuestion, DNSText  # type: ignore[attr-defined]

from appliance.host.mdns import CLASS_IN, GROUP, TYPE_TXT, open_sockets
from appliance.model import ClusterId, MemberId, hex_id
from appliance.util.addresses import join_address

SERVICE: Final = "_raftberry-peer._tcp.local."
TTL_S: Final = 10

DATAGRAMS_PER_READ_MAX: Final = 256
"""About as many as a socket's buffer holds. The kernel drops the rest of a flood."""

_TEXT: Final = re.compile(rb"\x17member=([0-9a-f]{16})\x0aport=([0-9]{5})")
_TEXT_BYTES: Final = 35


def encode_call(cluster_id: ClusterId, member_id: MemberId, port: int) -> bytes:
    name = f"{hex_id(cluster_id)}.{SERVICE}"
    text = f"\x17member={hex_id(member_id)}\x0aport={port:05d}".encode()
    query = DNSOutgoing(flags=0)
    query.add_question(DNSQuestion(name, TYPE_TXT, CLASS_IN))
    query.add_answer_at_time(DNSText(name, TYPE_TXT, CLASS_IN, TTL_S, text), 0)
    return query.packets()[0]


def decode_call(data: bytes, own_call: bytes) -> tuple[MemberId, int] | None:
    """Parse an mDNS announcement into (member id, peer port). None unless it is of the same cluster as `own_call`."""
    head = own_call[:-_TEXT_BYTES]
    text = _TEXT.fullmatch(data, len(head)) if data.startswith(head) else None
    if text is None or not 0 < int(text[2]) < 65_536:
        return None
    return MemberId(int(text[1], 16)), int(text[2])


class PeerCalls:
    """Sends one node's call, and receives those of its cluster. Never blocks. All but `close` may raise OSError."""

    def __init__(self, own_call: bytes, addresses: Sequence[str]) -> None:
        """Join the group in the networks of these addresses of the machine."""
        self._own_call = own_call
        self._sockets = open_sockets(addresses)

    def send(self) -> None:
        """Multicast this node's announcement in every network. A failure in one is raised after all were tried."""
        failure = None
        for one in self._sockets:
            try:
                one.sendto(self._own_call, GROUP)
            except OSError as error:
                failure = error
        if failure is not None:
            raise failure

    def receive(self) -> Iterator[tuple[MemberId, str]]:
        """Yield the member id and the peer address of each announcement that has arrived from this cluster."""
        for one in self._sockets:
            for _ in range(DATAGRAMS_PER_READ_MAX):
                try:
                    data, (host, _) = one.recvfrom(len(self._own_call) + 1)
                except BlockingIOError:
                    break
                if call := decode_call(data, self._own_call):
                    yield call[0], join_address(host, call[1])

    def close(self) -> None:
        for one in self._sockets:
            one.close()
