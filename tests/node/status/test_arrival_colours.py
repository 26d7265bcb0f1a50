"""The colours of arrivals and refusals."""

from __future__ import annotations

import pytest

from appliance.node.status.arrival_colours import RED_NS, set_colours
from appliance.node.status.arrivals import LISTED_MAX, NEWCOMERS_LISTED_MAX, Arrivals, Reason, Sender, Way

PLUG = Sender(Way.BROKER, "plugs", "porch", "10.0.0.7")
STRANGER = Sender(Way.BROKER, address=PLUG.address)


class Nodes:
    """The records of two nodes, with a clock that moves by one at each look."""

    def __init__(self) -> None:
        self.now_ns = 0
        self.one, self.other = Arrivals(self.tick), Arrivals(self.tick)

    def tick(self) -> int:
        self.now_ns += 1
        return self.now_ns

    def colours(self, after_ns: int = 0) -> tuple[list[str], list[str]]:
        """Return the colours of the arrivals of PLUG, and those of all refusals."""
        self.now_ns += after_ns
        reports = [self.one.report(), self.other.report()]
        set_colours(reports, lambda _: False)
        return (
            [each.colour for report in reports for each in report.arrivals if each.sender.client == "porch"],
            [each.colour for report in reports for each in report.refusals],
        )


@pytest.fixture
def nodes() -> Nodes:
    return Nodes()


@pytest.mark.parametrize("reason", sorted(set(Reason) - {Reason.SKIPPED}))
def test_a_refusal_is_red_for_ten_minutes_although_its_sender_stores(nodes, reason):
    nodes.one.note_refusal(PLUG, reason, "why")
    nodes.one.note_write(PLUG)
    assert nodes.colours(RED_NS - 100) == (["grey"], ["red"])
    assert nodes.colours(100) == (["green"], ["grey"])


def test_a_refusal_is_red_until_its_own_sender_stores(nodes):
    nodes.one.note_write(PLUG)
    nodes.one.note_write(PLUG._replace(client="shed"))
    nodes.one.note_refusal(PLUG, Reason.NO_READING, "why", topic="porch")
    nodes.one.note_contact(PLUG)
    for other in ({"name": "lamps", "client": ""}, {"client": "shed"}, {"address": "10.0.0.8", "client": ""}):
        nodes.one.note_write(PLUG._replace(**other))
    assert nodes.colours(100 * RED_NS) == (["grey"], ["red"])
    nodes.one.note_write(PLUG)
    assert nodes.colours() == (["green"], ["grey"])


@pytest.mark.parametrize("refused", [PLUG, STRANGER])
def test_a_sender_may_store_through_another_node(nodes, refused):
    nodes.one.note_refusal(refused, Reason.UNAVAILABLE, "another node serves")
    nodes.other.note_write(PLUG)
    assert nodes.colours(RED_NS) == (["green"], ["grey"])


@pytest.mark.parametrize("refused", [PLUG, PLUG._replace(name=""), STRANGER])
def test_a_reader_ends_the_refusal_of_its_login_by_getting_in(nodes, refused):
    nodes.one.note_refusal(refused, Reason.LOGIN, "the password is wrong")
    nodes.one.note_contact(PLUG._replace(client="", address="10.0.0.8"))
    assert nodes.colours(RED_NS) == ([], ["red"])
    nodes.one.note_contact(PLUG)
    assert nodes.colours() == (["grey"], ["grey"])


def test_a_skipped_message_is_no_fault(nodes):
    nodes.one.note_write(PLUG)
    nodes.one.note_refusal(PLUG, Reason.SKIPPED, "it is a command")
    assert nodes.colours() == (["green"], ["grey"])


@pytest.mark.parametrize("refused", [PLUG, STRANGER])
def test_busy_senders_do_not_turn_an_old_refusal_red(nodes, refused):
    nodes.one.note_refusal(refused, Reason.LOGIN, "the password is wrong")
    nodes.one.note_write(PLUG)
    for number in range(LISTED_MAX + NEWCOMERS_LISTED_MAX):
        nodes.one.note_write(Sender(Way.HTTP, str(number)))
    assert nodes.colours(RED_NS) == (["green"], ["grey"])


@pytest.mark.parametrize(
    ("refused", "reason"),
    [(PLUG, Reason.RIGHTS), (PLUG, Reason.LOGIN), (PLUG._replace(name=""), Reason.LOGIN)],
)
def test_a_device_may_return_with_a_new_client_id(nodes, refused, reason):
    nodes.one.note_refusal(refused, reason, "why")
    nodes.one.note_write(PLUG._replace(client="mosq-1", address="10.0.0.8"))
    assert nodes.colours(RED_NS) == ([], ["red"])
    nodes.one.note_write(PLUG._replace(client="mosq-2"))
    assert nodes.colours() == ([], ["grey"])
    for number in range(LISTED_MAX + NEWCOMERS_LISTED_MAX):
        nodes.one.note_write(Sender(Way.HTTP, str(number)))
    assert nodes.colours() == ([], ["grey"])


def test_a_new_client_id_that_stores_nothing_ends_no_refusal_of_a_message(nodes):
    nodes.one.note_refusal(PLUG, Reason.RIGHTS, "why", topic="porch")
    nodes.one.note_contact(PLUG._replace(client="mosq-1"))
    assert nodes.colours(RED_NS) == ([], ["red"])


def test_a_new_topic_of_the_owners_broker_ends_no_refusal_of_another(nodes):
    nodes.one.note_refusal(Sender(Way.SOURCE, client="tele"), Reason.NO_READING, "why", topic="tele/a")
    nodes.one.note_write(Sender(Way.SOURCE, client="shellies"))
    assert nodes.colours(RED_NS) == ([], ["red"])
