"""Tokens are checked for scopes, time, revocation and rate. The only clock is the test's own."""

from __future__ import annotations

import pytest

from appliance.errors import InvalidArgument, PermissionDenied, RateLimited, Unauthenticated
from appliance.node.access import tokens
from appliance.node.access.access import EVERYONE, Access, Bucket, Caller, token_of
from appliance.node.access.logins import VIEWER
from appliance.node.access.tokens import Secret, hash_token
from appliance.state.access import AccessTable
from raftberry.internal.v1 import command_pb2
from raftberry.internal.v1.command_pb2 import CreateToken
from tests.replication.harness import FakeClock

SECOND = 10**9


class Desk:
    """A table of tokens, and the access control that uses it."""

    def __init__(self, *, is_token_required: bool = True) -> None:
        self.table, self.clock = AccessTable(), FakeClock()
        self.access = Access(lambda: self.table, self.clock, is_token_required=is_token_required)

    def add(self, text: str, **rights: object) -> None:
        record = CreateToken(name=f"name-{text}", hash=hash_token(text), **rights)  # type: ignore[arg-type]
        self.table.apply(command_pb2.Operation(create_token=record), elapsed_ns=0)

    def revoke(self, text: str) -> None:
        revoke = command_pb2.RevokeToken(name=f"name-{text}")
        self.table.apply(command_pb2.Operation(revoke_token=revoke), elapsed_ns=0)

    def caller(self, text: str) -> Caller:
        return self.access.authorize(f"Bearer {text}")


def caller(**rights: object) -> Caller:
    desk = Desk()
    desk.add("t", **rights)
    return desk.caller("t")


def test_without_required_tokens_every_caller_has_all_rights() -> None:
    found = Desk(is_token_required=False).access.authorize(None)
    assert found is EVERYONE
    found.check_operator("x")
    found.check_write("s", "m")
    found.check_key_write("k")
    assert found.check_read("*", "*") is None
    assert found.check_keys_read() is None


@pytest.mark.parametrize("authorization", [None, "", "Basic abc", "Bearer", "Bearer unknown"])
def test_a_request_without_a_known_token_is_refused_with_what_to_do(authorization: str | None) -> None:
    desk = Desk()
    desk.add("t", read=("*",))
    with pytest.raises(Unauthenticated, match="raftberry token create"):
        desk.access.authorize(authorization)


def test_a_caller_without_a_token_is_told_that_local_commands_need_none() -> None:
    with pytest.raises(Unauthenticated, match=r"On a node itself, a command with `sudo` .* needs none"):
        Desk().access.authorize(None)


def test_a_revoked_token_is_refused_even_on_an_open_stream() -> None:
    desk = Desk()
    desk.add("t", read=("*",))
    streaming = desk.caller("t")
    streaming.check()
    desk.revoke("t")
    with pytest.raises(Unauthenticated, match="revoked"):
        streaming.check()
    with pytest.raises(Unauthenticated, match="revoked"):
        desk.caller("t")


def test_a_token_ends_at_its_time() -> None:
    desk = Desk()
    desk.add("t", read=("*",), expires_unix_nano=desk.clock.wall_ns() + 1)
    streaming = desk.caller("t")
    desk.clock.now_ns += 1
    with pytest.raises(Unauthenticated, match="ended"):
        streaming.check()
    with pytest.raises(Unauthenticated, match="ended"):
        desk.caller("t")


def test_a_token_created_again_with_the_same_name_has_its_new_rights() -> None:
    desk = Desk()
    desk.add("t", read=("*",))
    desk.caller("t").check_read("s", "m")
    desk.revoke("t")
    again = CreateToken(name="name-t", hash=hash_token("u"), write=("*",))
    desk.table.apply(command_pb2.Operation(create_token=again), elapsed_ns=0)
    desk.caller("u").check_write("s", "m")
    with pytest.raises(PermissionDenied):
        desk.caller("u").check_read("s", "m")


@pytest.mark.parametrize(
    ("glob", "sensor", "metric", "is_allowed"),
    [
        ("greenhouse/*", "greenhouse", "temperature", True),
        ("greenhouse/*", "greenhouse/north", "temperature", True),
        ("greenhouse/*", "greenhouse2", "temperature", False),
        ("greenhouse", "greenhouse", "temperature", True),
        ("greenhouse", "greenhouse2", "temperature", False),
        ("*", "anything", "at all", True),
        ("*/temperature", "kitchen", "temperature", True),
        ("*/temperature", "kitchen", "humidity", False),
        ("Greenhouse/*", "greenhouse", "temperature", False),
        ("k?/m", "k1", "m", True),
        ("k[12]/m", "k3", "m", False),
        ("Tu\u0308r/*", "T\u00fcr", "m", True),
    ],
)
def test_scopes_are_globs_over_sensor_and_metric(
    glob: str, sensor: str, metric: str, is_allowed: bool
) -> None:
    writer = caller(write=(glob,))
    for _ in range(2):
        if is_allowed:
            writer.check_write(sensor, metric)
        else:
            with pytest.raises(PermissionDenied) as refusal:
                writer.check_write(sensor, metric)
            assert f"{sensor}/{metric}" in str(refusal.value)
            assert "--write" in str(refusal.value)


def test_one_right_does_not_imply_another() -> None:
    writer = caller(write=("*",))
    with pytest.raises(PermissionDenied, match="--read"):
        writer.check_read("*", "*")
    with pytest.raises(PermissionDenied, match="--key-write"):
        writer.check_key_write("k")
    with pytest.raises(PermissionDenied, match="--key-read"):
        writer.check_key_read("k")
    with pytest.raises(PermissionDenied, match="--key-read"):
        writer.check_keys_read()
    with pytest.raises(PermissionDenied, match="--operator"):
        writer.check_operator("this")
    operator = caller(operator=True)
    operator.check_operator("this")
    with pytest.raises(PermissionDenied):
        operator.check_write("s", "m")


def test_a_pattern_shows_the_readable_series_and_a_single_hidden_one_is_refused() -> None:
    reader = caller(read=("greenhouse/*",))
    is_visible = reader.check_read("*", "*")
    assert is_visible is not None
    assert is_visible("greenhouse", "m")
    assert not is_visible("kitchen", "m")
    with pytest.raises(PermissionDenied, match="kitchen/m"):
        reader.check_read("kitchen", "m")


def test_the_dashboard_is_for_a_token_that_reads_everything() -> None:
    desk = Desk()
    desk.add("all", read=("a", "*"))
    desk.add("some", read=("greenhouse/*",))
    desk.add("operator", operator=True)
    assert desk.access.is_required
    assert desk.access.reader("all") == "name-all"
    for text in ("some", "operator"):
        with pytest.raises(PermissionDenied, match=f"token name-{text} may not read every series"):
            desk.access.reader(text)
    with pytest.raises(Unauthenticated, match="not known here"):
        desk.access.reader("unknown")
    assert [text for text in ("all", "some", "operator", "unknown") if desk.access.is_reader(text)] == ["all"]
    assert not Desk(is_token_required=False).access.is_required


def test_an_open_page_does_not_count_against_its_tokens_rate() -> None:
    desk = Desk()
    desk.add("all", read=("*",), requests_per_second=1)
    assert [desk.access.is_reader("all") for _ in range(5)] == [True] * 5
    desk.access.reader("all")
    with pytest.raises(RateLimited):
        desk.access.reader("all")


def test_keys_have_globs_of_their_own() -> None:
    both = caller(key_write=("heating/*",), key_read=("*",))
    both.check_key_write("heating/target")
    with pytest.raises(PermissionDenied, match="door"):
        both.check_key_write("door")
    both.check_key_read("door")
    assert both.check_keys_read() is None
    is_visible = caller(key_read=("do*",)).check_keys_read()
    assert is_visible is not None
    assert (is_visible("door"), is_visible("heating/target")) == (True, False)


def test_a_request_above_the_rate_is_refused_with_a_retry_delay() -> None:
    desk = Desk()
    desk.add("t", read=("*",), requests_per_second=10)
    for _ in range(10):
        desk.caller("t")
    with pytest.raises(RateLimited) as refusal:
        desk.caller("t")
    assert 0 < refusal.value.retry_ms <= 101
    desk.clock.now_ns += 100_000_001
    desk.caller("t")
    with pytest.raises(RateLimited):
        desk.caller("t")


def test_a_bucket_holds_one_second_and_no_more() -> None:
    bucket = Bucket(3)
    assert [bucket.take(0) for _ in range(3)] == [0, 0, 0]
    assert bucket.take(0) > 0
    assert [bucket.take(100 * SECOND) for _ in range(3)] == [0, 0, 0]
    assert bucket.take(100 * SECOND) > 0
    assert [Bucket(0).take(0) for _ in range(100)] == [0] * 100


def test_the_texts_of_tokens_and_invites_are_golden() -> None:
    secret = Secret(bytes(range(16)), bytes(range(16, 48)))
    body = "AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8gISIjJCUmJygpKissLS4v"
    assert tokens.format_token(secret) == f"rbt1_{body}"
    assert tokens.format_invite(secret) == f"rbj1_{body}"
    assert tokens.parse_token(f"rbt1_{body}") == secret
    assert tokens.parse_invite(f"rbj1_{body}") == secret
    assert (
        tokens.hash_token(f"rbt1_{body}").hex()
        == "0f823b469e66050d4deeba32b9080521c0bdfce0aff9bb27fd21de1076fa214b"
    )


@pytest.mark.parametrize(("start", "end"), [("rbt1_", -1), ("rbj1_", None), ("rbt1", None)])
def test_a_text_that_was_cut_or_mistyped_is_noticed_and_not_repeated(start: str, end: int | None) -> None:
    text = tokens.format_token(Secret(bytes(16), b"\x55" * 32))
    with pytest.raises(InvalidArgument) as refusal:
        tokens.parse_token(start + text[5:end])
    assert text[10:40] not in str(refusal.value)


@pytest.mark.parametrize("padding", ["=", "=="])
def test_an_invite_whose_end_was_mistyped_as_padding_is_noticed(padding: str) -> None:
    text = tokens.format_invite(Secret(bytes(16), bytes(32)))
    with pytest.raises(InvalidArgument, match="copy the whole line again"):
        tokens.parse_invite(text[: -len(padding)] + padding)


def test_a_secret_does_not_show_in_its_repr() -> None:
    assert "55" not in repr(Secret(bytes(16), b"\x55" * 32))


@pytest.mark.parametrize(
    ("check", "arguments"),
    [
        ("check_operator", ["muting"]),
        ("check_write", ["s", "m"]),
        ("check_key_write", ["k"]),
        ("check_key_read", ["k"]),
        ("check_keys_read", []),
    ],
)
def test_a_viewer_only_reads_series(check: str, arguments: list[str]) -> None:
    assert VIEWER.check_read("s", "m") is None
    with pytest.raises(PermissionDenied, match="needs an owner's login"):
        getattr(VIEWER, check)(*arguments)


@pytest.mark.parametrize("question", ["may_mute", "is_reader"])
def test_a_token_of_an_open_page_loses_its_rights_with_its_time(question: str) -> None:
    desk = Desk()
    desk.add("t", read=("*/*",), operator=True, expires_unix_nano=desk.clock.wall_ns() + 1)
    desk.add("plain", read=("a",))
    ask = getattr(desk.access, question)
    assert [ask("t"), ask("plain"), ask("unknown")] == [True, False, False]
    desk.clock.now_ns += 1
    assert not ask("t")


def test_a_request_may_come_again_at_the_time_that_its_refusal_names() -> None:
    bucket = Bucket(2)
    times = [0, 0, 0, SECOND // 4, SECOND // 2, SECOND // 2]
    assert [bucket.take(9 + time) for time in times] == [
        0,
        0,
        SECOND // 2 + 1,
        SECOND // 4 + 1,
        0,
        SECOND // 2 + 1,
    ]


def test_a_token_with_a_foreign_character_is_refused() -> None:
    with pytest.raises(InvalidArgument, match="a character in it is none of ours"):
        tokens.parse_token("rbt1_" + "A" * 60 + "!!!!")


@pytest.mark.parametrize(
    ("rights", "sensor", "metric", "has", "kept"),
    [
        ({}, "*", "*", "no --read", ""),
        ({"read": ("a", "b/c")}, "s", "m", "--read 'a' --read 'b/c'", "--read a --read b/c "),
    ],
)
def test_a_refusal_names_the_tokens_globs_and_the_one_that_it_lacks(
    rights, sensor, metric, has, kept
) -> None:
    with pytest.raises(PermissionDenied) as refusal:
        caller(**rights).check_read(sensor, metric)
    assert refusal.value.message == (
        f"token name-t may not read {sensor}/{metric}: it has {has}; "
        f"`sudo raftberry token create NAME {kept}--read '{sensor}/*'` makes one that may"
    )


@pytest.mark.parametrize(("sensor", "metric"), [("*", "m"), ("a", "*")])
def test_one_pattern_is_enough_to_get_a_filter_in_place_of_a_refusal(sensor: str, metric: str) -> None:
    assert caller(read=("a/m",)).check_read(sensor, metric)("a", "m")


def test_a_known_token_behind_another_word_than_bearer_is_refused() -> None:
    desk = Desk()
    desk.add("t")
    assert [token_of(one) for one in (desk.access.authorize("BEARER  t "), EVERYONE)] == ["name-t", ""]
    with pytest.raises(Unauthenticated, match="is not `Bearer TOKEN`"):
        desk.access.authorize("Digest t")


def test_the_requests_of_other_tokens_do_not_refill_a_tokens_rate() -> None:
    desk = Desk()
    for text in "abc":
        desk.add(text, requests_per_second=1)
        desk.caller(text)
    with pytest.raises(RateLimited) as refusal:
        desk.caller("a")
    assert refusal.value.retry_ms == 1_001


@pytest.mark.parametrize("text", ["rbj1_" + "A" * 64, "rbt1_" + "A" * 60])
def test_an_invite_or_a_part_of_a_token_is_no_token(text: str) -> None:
    with pytest.raises(InvalidArgument, match="it begins with rbt1_ and has 69"):
        tokens.parse_token(text)
