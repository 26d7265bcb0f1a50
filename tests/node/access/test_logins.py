"""Logins on a node that lags, or whose writes fail. tests/state/test_logins.py has their lifetimes."""

import asyncio

from appliance.errors import OutcomeUnknown
from tests.state.test_logins import DAY, SECOND, Desk


class LaggingDesk(Desk):
    """A node that learns of another's changes only by a linearizable read."""

    def __init__(self, other):
        super().__init__()
        self.other = other

    async def read_barrier(self, consistency, *, deadline_ns):
        assert deadline_ns == self.clock.now_ns + 10 * SECOND
        self.cluster = self.other.cluster


async def test_a_link_that_another_node_has_just_made_is_listed_and_works():
    maker = Desk()
    secret = await maker.link()
    assert [len(link.id) for link in await LaggingDesk(maker).logins.valid()] == [8]
    assert maker.logins.use(await LaggingDesk(maker).redeem(secret))
    assert len(secret) == 22, "a longer one needs a larger QR code"


async def test_only_the_cookie_of_a_listed_login_can_be_expired():
    desk = Desk()
    secrets = [await desk.log_in(), await desk.link(), "unknown"]
    assert list(map(desk.logins.is_expired, secrets)) == [False, False, False]
    desk.clock.now_ns += 90 * DAY
    assert list(map(desk.logins.is_expired, secrets)) == [True, False, False]


async def test_a_use_that_cannot_be_written_is_tried_again_after_an_hour_and_logs_nothing(caplog):
    desk = Desk()
    cookie = await desk.log_in()
    for pause_ns, entry_count in ((DAY, 3), (3_600 * SECOND - 1, 3), (1, 4)):
        desk.clock.now_ns += pause_ns
        desk.failure = OutcomeUnknown("no answer")
        desk.logins.use(cookie)
        await asyncio.sleep(0)
        assert desk.entry_count == entry_count
    assert caplog.messages == []
