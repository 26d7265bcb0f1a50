"""Slow checks of passwords are shared, remembered, and taken in turns."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator

import pytest

from appliance.mqtt.broker.server.passwords import PasswordChecker


class Checks:
    """A checker for hashes that are their own passwords. `checked` lists the slow checks in their order."""

    def __init__(self) -> None:
        self.checked: list[bytes] = []
        self.checker = PasswordChecker(self._matches)

    def _matches(self, password_hash: str, password: bytes) -> bool:
        self.checked.append(password)
        return password_hash.encode() == password

    def ask(self, host: str, password_hash: str, password: bytes) -> asyncio.Future[bool]:
        answer: asyncio.Future[bool] = asyncio.get_running_loop().create_future()
        self.checker.check(host, password_hash, password, answer.set_result)
        return answer


@pytest.fixture
def checks() -> Iterator[Checks]:
    made = Checks()
    yield made
    made.checker.close()


async def test_a_house_with_one_password_needs_one_check_and_then_none(checks: Checks) -> None:
    answers = [checks.ask(f"host{number}", "right", b"right") for number in range(200)]
    wrong = checks.ask("other", "right", b"wrong")
    assert all(await asyncio.gather(*answers))
    assert not await wrong
    assert checks.ask("late", "right", b"right").result()
    assert not checks.ask("late", "right", b"wrong").result()
    assert checks.checked == [b"right"]


@pytest.mark.parametrize(("host", "user"), [("other", "flooded"), ("other", "quiet"), ("flood", "quiet")])
async def test_a_flood_of_wrong_passwords_delays_a_login_by_one_check(
    checks: Checks, host: str, user: str
) -> None:
    flood = [checks.ask("flood", "flooded", b"%d" % number) for number in range(100)]
    assert await checks.ask(host, user, user.encode())
    assert checks.checked.index(user.encode()) == 1
    assert not any(await asyncio.gather(*flood))


@pytest.mark.parametrize("place", [1, 100])
async def test_the_first_and_the_last_of_a_flood_from_one_host_come_soon(checks: Checks, place: int) -> None:
    passwords = [b"%d" % number for number in range(100)]
    passwords.insert(place, b"right")
    answers = await asyncio.gather(*[checks.ask("host", "right", each) for each in passwords])
    assert answers == [each == b"right" for each in passwords]
    assert len(checks.checked) <= 3


async def test_a_connection_that_ends_takes_its_check_with_it(checks: Checks) -> None:
    answers: list[bool] = []
    for password in (b"running", b"waiting"):
        withdraw = checks.checker.check("host", "right", password, answers.append)
        assert withdraw is not None
        withdraw()
    assert await checks.ask("host", "right", b"right")
    assert (checks.checked, answers) == ([b"running", b"right"], [])


async def test_the_password_of_a_former_hash_is_forgotten(checks: Checks) -> None:
    assert await checks.ask("host", "right", b"right")
    checks.checker.keep_only(["other"])
    assert await checks.ask("host", "right", b"right")
    assert checks.checked == [b"right", b"right"]
