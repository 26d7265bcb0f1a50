"""The broker of one node: it follows the cluster's settings and the node's duty.

Invariant: the ports are open only while the broker is on, and at most one period of serving takes connections. A
client gets "server unavailable" only if it could do better at another address, because many never try again after
that. Loop thread only.
"""

from __future__ import annotations

import asyncio
import logging
import socket
import time
from collections.abc import Callable, Sequence
from functools import partial
from typing import Any, Final

from google.protobuf.message import Message

from appliance.host.tls_handshakes import TlsHandshakes
from appliance.ingest.left_out import LeftOut
from appliance.ingest.spool.spool import Spool
from appliance.mqtt.broker.commits.committer import CommitCounts
from appliance.mqtt.broker.server.link import SocketLink
from appliance.mqtt.broker.server.logins import ANONYMOUS, MqttLogin, MqttLogins, rights_of
from appliance.mqtt.broker.server.passwords import PasswordChecker
from appliance.mqtt.broker.server.period import Period
from appliance.mqtt.broker.server.ports import BrokerPort, PortOptions
from appliance.mqtt.broker.server.troubles import Troubles
from appliance.mqtt.broker.server.unauthenticated import UnauthenticatedConnections
from appliance.mqtt.broker.sessions.admission import unavailable
from appliance.mqtt.broker.sessions.counts import BrokerCounts
from appliance.mqtt.broker.sessions.interfaces import Denied
from appliance.mqtt.broker.sessions.rights import Rights
from appliance.node.aligned_timers import aligned_delay_s
from appliance.node.runtime import Node
from appliance.node.status.arrivals import Reason, mqtt_sender
from appliance.replication.core import NodeCore
from appliance.replication.status import Problem
from appliance.times.time_slice import begin_slice

log = logging.getLogger(__name__)

TICK_S: Final = 0.5
HOLD_S: Final = 5.0
"""The time for which a connection waits for this node to serve. An election fits into it."""

STOP_S: Final = 4.0
"""How long a stopping node waits for its last commits. It exceeds FLUSH_S of period.py, which ends them."""

NOT_SERVING: Final = "no node serves the broker at present"
SERVES_ELSEWHERE: Final = "another node serves the broker: give devices the shared address"
NO_NODE_AT_PORT: Final = ". This node serves the broker, so no node takes messages at that port"


class BrokerServer:
    def __init__(
        self,
        core: NodeCore,
        node: Node,
        spool: Spool,
        ports: Sequence[PortOptions],
        left_out: LeftOut,
        *,
        source_client_id: Callable[[], str],
    ) -> None:
        """Prepare the broker. `source_client_id` returns the id with which the cluster reads the user's broker."""
        self._core = core
        self._node = node
        self._spool = spool
        self._left_out = left_out
        self._source_client_id = source_client_id
        self._loop = asyncio.get_running_loop()
        self._ports = [BrokerPort(options, self._accept) for options in ports]
        self._checker = PasswordChecker()
        self._logins = MqttLogins(lambda: node.state.settings, self._checker)
        self._links: set[SocketLink] = set()
        self._held: dict[SocketLink, float] = {}
        """The open links that have no sessions, with the time at which each is closed."""

        self._period: Period | None = None
        self._ending: set[asyncio.Task[None]] = set()
        self._ticker: asyncio.TimerHandle | None = None
        self._is_stopping = False
        self.unauthenticated = UnauthenticatedConnections()
        self.handshakes = TlsHandshakes()
        self.arrivals = node.arrivals
        self._counts = BrokerCounts(arrivals=node.arrivals)
        self._commit_counts = CommitCounts()
        self._troubles = Troubles(self._counts, self._commit_counts)
        self._source = node.state.settings.source

    @property
    def is_on(self) -> bool:
        return self._node.state.settings.broker.is_on

    def start(self) -> None:
        self._node.serving.listeners.append(self._follow_soon)
        self._core.applied_listeners.append(lambda _: self._note_state_changed())
        self._core.interruption_listeners.append(self._note_state_changed)
        self._follow()

    async def stop(self) -> None:
        """Close the ports and the connections, and commit the pending messages. Idempotent."""
        if self._period is not None and not self._is_stopping:
            await self._period.acknowledge_waiting()
        self._is_stopping = True
        self._follow()
        if self._ending:
            _, unfinished = await asyncio.wait(self._ending, timeout=STOP_S)
            for task in unfinished:
                task.cancel()
            await asyncio.gather(*unfinished, return_exceptions=True)
        for link in list(self._links):
            link.close()
        self._checker.close()

    def publish(self, topic: str, payload: bytes, is_retained: bool, done: Callable[[str], None]) -> None:
        """Publish a message of the cluster itself. Call `done` with the reason of a failure, or an empty text."""
        if self._period is None:
            done(NOT_SERVING)
        else:
            self._period.broker.publish(
                topic, payload, qos=1, retain=is_retained, on_durable=partial(done, "")
            )

    def answer_owner(self, request: Message, answer: Callable[[Message], None]) -> bool:
        """Start a request to list or delete clients or retained messages. Return False if this node does not serve."""
        if self._period is not None:
            self._period.broker.answer_owner(request, answer)
        return self._period is not None

    def problems(self) -> list[Problem]:
        """Return the problems for the node's status."""
        effect = "" if self._period is None else NO_NODE_AT_PORT
        found = [Problem("broker_port_closed", port.problem + effect) for port in self._ports if port.problem]
        if self._period is not None:
            found += (
                *self._troubles.problems(),
                *self._period.broker.problems(),
                *self._period.converter.problems(),
            )
        return found

    def describe(self) -> dict[str, Any]:
        """Return the fields of raftberry.v1.BrokerStatus, and the values for the metrics."""
        opened = [port.options for port in self._ports if port.is_open]
        is_anonymous = self._node.state.settings.broker.is_anonymous
        found: dict[str, Any] = {
            "serving": self._period is not None,
            "address": next((listener.address for listener in opened if listener.tls is None), ""),
            "tls_address": next((listener.address for listener in opened if listener.tls is not None), ""),
            "login_required": not is_anonymous and any(listener.is_login_required for listener in opened),
            "problems": [problem.text for problem in self.problems()],
            "connect_count": self._counts.connects,
            "received_count": self._counts.received,
            "sent_count": self._counts.sent,
            "reading_count": self._commit_counts.readings_stored + self._spool.merged_broker_readings,
            "refusal_counts": {
                **{refusal.value: count for refusal, count in self._counts.refusals.items()},
                "not_logged_in": self.unauthenticated.dropped_count,
            },
        }
        if self._period is not None:
            statistics = self._period.broker.statistics()
            found |= {
                "connection_count": statistics.connections,
                "persistent_session_count": statistics.persistent_sessions,
                "retained_count": statistics.retained_messages,
                "queued_count": statistics.queued_messages,
                "waiting_bytes": self._period.committer.waiting_bytes,
            }
        return found

    # Settings and duty

    def _follow_soon(self) -> None:
        """Schedule `_follow` outside the node's own callback, in which any error would end the node."""
        self._loop.call_soon(self._follow)

    def _note_state_changed(self) -> None:
        """End the period at once if an entry or a snapshot shows that another node's broker has written.

        A retained message that this one accepted from now on would lose against that node's.
        """
        if self._period is not None and self._period.must_begin_anew:
            self._loop.call_soon(self._end_if_outdated)

    def _end_if_outdated(self) -> None:
        if self._period is not None and self._period.must_begin_anew:
            self._end_period(self._period)

    def _follow(self) -> None:
        """Open or close the ports, and begin or end a period, according to the settings and the node's duty."""
        is_on = self.is_on and not self._is_stopping
        if self._source != self._node.state.settings.source:
            if self._source is not None:
                self._troubles.forget_own_source()
            self._source = self._node.state.settings.source
        duty = self._node.serving.duty
        for port in self._ports:
            if is_on:
                port.open()
            else:
                port.close()
        self._node.serving.closed_port_count = sum(bool(port.problem) for port in self._ports)
        is_serving = is_on and duty.is_serving
        self._end_if_outdated()
        if self._period is not None and not is_serving:
            self._end_period(self._period)
        outdated = self._logins.take_outdated()
        if self._period is not None:
            self._period.follow(duty.epoch)
            for name in outdated:
                self._period.broker.drop_user(name)
        elif is_serving and (duty.epoch or not self._is_replaying()):
            self._begin_period(duty.epoch)
        if not is_on:
            for link in [link for link in self._links if link.connection is None]:
                link.abort()
        self._route_held()
        # A node that does not serve needs its timer only to try a port again.
        if is_serving or (is_on and self._node.serving.closed_port_count):
            self._tick_later()

    def _tick_later(self) -> None:
        if self._ticker is None:
            self._ticker = self._loop.call_later(aligned_delay_s(TICK_S), self._tick)

    def _is_replaying(self) -> bool:
        """Return whether committed entries wait to be applied. Each might make a fallback rebuild all its sessions."""
        return self._core.engine.applied_index < self._core.engine.commit_index

    def _tick(self) -> None:
        self._ticker = None
        self._follow()
        if self._period is not None:
            self._period.tick()
            self._troubles.update(self._period.committer)

    def _begin_period(self, epoch: int) -> None:
        log.info("serving the broker epoch=%d", epoch)
        self._period = Period(
            self._core,
            self._node,
            self._spool,
            self._left_out,
            epoch=epoch,
            rights_of=self._rights_of,
            counts=self._counts,
            commit_counts=self._commit_counts,
        )

    def _end_period(self, period: Period) -> None:
        log.info("no longer serving the broker")
        self._period = None
        task = asyncio.create_task(period.end(), name="broker end")
        self._ending.add(task)
        task.add_done_callback(self._ending.discard)

    def _rights_of(self, name: str) -> Rights | None:
        settings = self._node.state.settings
        if name:
            return rights_of(settings.users[name]) if name in settings.users else None
        is_open = settings.broker.is_anonymous or not all(
            port.options.is_login_required for port in self._ports
        )
        return ANONYMOUS if is_open else None

    # Connections

    def _accept(self, port: PortOptions, accepted: socket.socket, address: Any) -> None:
        link = SocketLink(self, port, address[0], accepted.getsockname()[0])
        self._links.add(link)
        link.begin(accepted)
        self.unauthenticated.add(link)

    def route(self, link: SocketLink) -> None:
        """Attach a link to the broker. Without one, refuse it if another node serves, or hold it for HOLD_S."""
        if self._period is not None:
            self._held.pop(link, None)
            link.attach(self._period.broker)
        elif self._serves_elsewhere(link) and (refusal := unavailable(bytes(link.first_bytes))) is not None:
            self._held.pop(link, None)
            self.arrivals.note_refusal(link.anonymous_sender, Reason.UNAVAILABLE, SERVES_ELSEWHERE)
            link.write(refusal)
            link.close()
        elif self._held.setdefault(link, time.monotonic() + HOLD_S) <= time.monotonic():
            del self._held[link]
            link.close()
        else:
            self._tick_later()

    def _route_held(self, links: list[SocketLink] | None = None) -> None:
        links = list(reversed(self._held)) if links is None else links
        is_slice_over = begin_slice()
        while links and not is_slice_over():
            if (link := links.pop()) in self._held:
                self.route(link)
        if links:
            self._loop.call_soon(self._route_held, links)

    def _serves_elsewhere(self, link: SocketLink) -> bool:
        settings = self._node.state.settings
        return (
            settings.serving.member_id not in (0, self._core.me.member_id)
            and link.local_host != settings.address
        )

    def check_login(self, link: SocketLink, user: str | None, password: bytes | None) -> None:
        answer = partial(self._answer_login, link)
        if link.connection is not None and link.connection.client_id == self._source_client_id():
            # Each message would be stored twice.
            self._troubles.note_own_source()
            answer(Denied.NOT_AUTHORIZED)
        else:
            link.login = MqttLogin(link.host, user, password, link.port.is_login_required, answer)
            self._logins.check(link.login)

    def _answer_login(self, link: SocketLink, answer: Rights | Denied) -> None:
        login, link.login = link.login, None
        if isinstance(answer, Rights):
            self.unauthenticated.remove(link)
        elif login is not None and link.connection is not None:
            self._note_refused(login, link.connection.client_id)
        if link.connection is not None:
            link.connection.login(answer)

    def _note_refused(self, login: MqttLogin, client_id: str) -> None:
        # A name that is no user's may be a password in the wrong field.
        user = login.user if login.user and login.user in self._node.state.settings.users else ""
        if user:
            detail = "the password is wrong" if login.password else "it sent no password"
        else:
            detail = "the cluster has no MQTT user of its name" if login.user else "it sent no user name"
        self.arrivals.note_refusal(mqtt_sender(user, client_id, login.host), Reason.LOGIN, detail)

    def forget(self, link: SocketLink) -> None:
        self._links.discard(link)
        self._held.pop(link, None)
        self.unauthenticated.remove(link)
