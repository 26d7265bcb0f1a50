"""Tokens and invites as replicated state: what is taken, what is refused, what is stored."""

from __future__ import annotations

import pytest

from appliance import errors, features, limits
from appliance.model import Verdict
from appliance.state.access import AccessTable
from raftberry.internal.v1 import command_pb2
from raftberry.internal.v1.command_pb2 import CreateToken, InviteRecord
from tests.state.fakes import Cluster

SECOND = 10**9
KEY = b"\x07" * 32
RECORD = CreateToken(
    name="greenhouse",
    hash=b"\x01" * 32,
    write=("greenhouse/*",),
    read=("*",),
    key_write=("a",),
    key_read=("b",),
    operator=True,
    requests_per_second=5,
    expires_unix_nano=6,
    created_unix_nano=7,
)


def create(record: CreateToken = RECORD) -> command_pb2.Operation:
    return command_pb2.Operation(create_token=record)


def revoke(name: str) -> command_pb2.Operation:
    return command_pb2.Operation(revoke_token=command_pb2.RevokeToken(name=name))


def invite(*, uses: int = 1, ttl_s: int = 60, key: bytes = KEY) -> command_pb2.Operation:
    return command_pb2.Operation(
        create_invite=command_pb2.CreateInvite(
            public_key=key, ttl_nano=ttl_s * SECOND, expires_unix_nano=9, uses=uses
        )
    )


def consume(member: int, request: bytes = b"r" * 32, key: bytes = KEY) -> command_pb2.Operation:
    return command_pb2.Operation(
        consume_invite=command_pb2.ConsumeInvite(public_key=key, member_id=member, request_hash=request)
    )


def test_a_token_is_found_by_its_name_and_by_its_hash_until_it_is_revoked() -> None:
    node = Cluster()
    node.commit(create())
    assert node.state.access.tokens == {"greenhouse": RECORD}
    assert node.state.access.by_hash == {RECORD.hash: RECORD}
    node.commit(revoke("greenhouse"))
    assert not node.state.access.tokens
    assert not node.state.access.by_hash


@pytest.mark.parametrize(
    ("before", "operation", "error"),
    [
        ([create()], create(CreateToken(name=RECORD.name, hash=b"\x02" * 32)), errors.ConditionFailed),
        ([create()], create(CreateToken(name="other", hash=RECORD.hash)), errors.ConditionFailed),
        ([create(), revoke(RECORD.name)], create(), errors.ConditionFailed),
        ([], revoke("nobody"), errors.NotFound),
        ([], create(CreateToken(name="", hash=b"\x01" * 32)), errors.InvalidArgument),
        ([], create(CreateToken(name="a*", hash=b"\x01" * 32)), errors.InvalidArgument),
        ([], create(CreateToken(name="a", hash=b"\x01" * 31)), errors.InvalidArgument),
        (
            [],
            create(CreateToken(name="a", hash=b"\x01" * 32, write=("x",) * (limits.SCOPES_MAX + 1))),
            errors.InvalidArgument,
        ),
        ([], consume(5), errors.ConditionFailed),
        (
            [invite(), command_pb2.Operation(revoke_invite={"public_key": KEY})],
            consume(5),
            errors.ConditionFailed,
        ),
        ([], invite(uses=0), errors.InvalidArgument),
        ([], invite(uses=limits.INVITE_USES_MAX + 1), errors.InvalidArgument),
        ([], invite(key=b"k"), errors.InvalidArgument),
    ],
)
def test_a_token_or_an_invite_that_is_taken_unknown_or_senseless_is_refused(before, operation, error) -> None:
    node = Cluster()
    node.commit(*before)
    assert isinstance(node.refusal(operation), error)


def test_tokens_are_bounded() -> None:
    table = AccessTable()
    for number in range(limits.TOKENS_MAX):
        table.apply(create(CreateToken(name=f"t{number}", hash=number.to_bytes(32, "big"))), elapsed_ns=0)
    with pytest.raises(errors.Overloaded):
        table.apply(create(), elapsed_ns=0)


def test_an_invite_is_used_up_by_the_member_that_joins_with_it() -> None:
    node = Cluster()
    node.commit(invite())
    node.commit(consume(5))
    assert node.state.access.invites[KEY].uses_left == 0
    assert isinstance(node.refusal(consume(6)), errors.ConditionFailed)


def test_the_same_member_with_the_same_key_may_ask_again() -> None:
    node = Cluster()
    node.commit(invite(uses=2))
    node.commit(consume(5))
    node.commit(consume(5))
    assert node.state.access.invites[KEY].uses_left == 1
    node.commit(consume(5, b"o" * 32))
    assert node.state.access.invites[KEY].uses_left == 0
    node.commit(consume(5))
    assert isinstance(node.refusal(consume(5, b"p" * 32)), errors.ConditionFailed)


def test_an_invite_ends_when_its_time_has_elapsed() -> None:
    node = Cluster()
    node.commit(invite(ttl_s=60))
    node.commit(consume(5), elapsed_ns=60 * SECOND - 1)
    assert isinstance(node.result(consume(5), elapsed_ns=1).error, errors.ConditionFailed)


def test_ended_invites_free_capacity_for_new_ones() -> None:
    node = Cluster()
    for number in range(limits.INVITES_MAX):
        node.commit(invite(key=number.to_bytes(32, "big")))
    assert isinstance(node.refusal(invite()), errors.Overloaded)
    assert node.result(invite(), elapsed_ns=60 * SECOND).verdict is Verdict.APPLIED
    assert list(node.state.access.invites) == [KEY]


def test_a_checkpoint_holds_tokens_and_invites_but_not_revoked_ones() -> None:
    node = Cluster()
    node.commit(create())
    node.commit(create(CreateToken(name="gone", hash=b"\x02" * 32)))
    node.commit(invite())
    node.checkpoint()
    node.commit(revoke("gone"))
    node.commit(consume(5))
    node.checkpoint()
    restored = node.restored()
    assert restored.access.tokens == {"greenhouse": RECORD}
    assert restored.access.invites == {
        KEY: InviteRecord(
            public_key=KEY,
            deadline_nano=60 * SECOND,
            expires_unix_nano=9,
            uses_left=0,
            joins=[InviteRecord.Join(member_id=5, request_hash=b"r" * 32)],
        )
    }
    assert restored.hash(node.store.reader()) == node.hash()


def test_an_invite_that_was_handed_out_does_not_see_a_later_use() -> None:
    table = AccessTable()
    table.apply(invite(), elapsed_ns=0)
    before = table.find_invite(KEY, elapsed_ns=0)
    table.apply(consume(5), elapsed_ns=0)
    assert (before.uses_left, len(before.joins)) == (1, 0)


def test_a_token_keeps_neither_unknown_fields_nor_later_changes_of_its_command() -> None:
    unknown_field = b"\xf8\x07\x01"
    operation = create(CreateToken.FromString(RECORD.SerializeToString() + unknown_field))
    table, plain = AccessTable(), AccessTable()
    table.apply(operation, elapsed_ns=0)
    plain.apply(create(), elapsed_ns=0)
    operation.create_token.write.append("*")
    assert table.records() == plain.records()


def test_tokens_and_invites_have_golden_bytes() -> None:
    table = AccessTable()
    table.apply(create(), elapsed_ns=0)
    table.apply(invite(), elapsed_ns=1)
    table.apply(consume(5), elapsed_ns=2)
    stored = {key.hex(): value.hex() for key, value in table.records()}
    assert stored == {
        b"tgreenhouse".hex(): "010a4d0a0a677265656e686f7573651220" + "01" * 32 + "1a0c677265656e686f7573652f2a"
        "22012a2a0161320162380140054806" + "5007",
        (b"i" + KEY).hex(): "010a20" + "07" * 32 + "1081b09dc2df011809" + "2a2b" + "09" + "0500000000000000" + "1220"
        + b"r".hex() * 32,
    }  # fmt: skip


def test_records_that_make_no_sense_are_refused() -> None:
    with pytest.raises(errors.DataDirectoryRefused):
        AccessTable().load(b"tx", b"\x02")
    with pytest.raises(errors.CorruptData):
        AccessTable().load(b"tx", b"\x01\xff")


def test_the_record_of_an_invite_keeps_what_it_makes_of_a_machine() -> None:
    node = Cluster()
    operation = invite()
    operation.create_invite.copy = True
    operation.create_invite.replaces = "pi-2"
    node.commit(operation)
    node.commit(consume(5))
    loaded = AccessTable()
    for key, value in node.state.access.records():
        loaded.load(key, value)
    assert (loaded.invites[KEY].copy, loaded.invites[KEY].replaces) == (True, "pi-2")


def test_an_invite_is_not_made_twice():
    node = Cluster()
    node.commit(invite())
    assert isinstance(node.refusal(invite(uses=2)), errors.ConditionFailed)


@pytest.mark.parametrize(
    ("level", "records"), [(features.FIRST, []), (features.LEVEL, [(b"r" + RECORD.hash, b"\1")])]
)
def test_a_revoked_hash_is_kept_after_the_first_raise(level: int, records: list[tuple[bytes, bytes]]) -> None:
    node = Cluster(level=level)
    node.commit(create())
    node.commit(revoke(RECORD.name))
    node.restart()
    assert node.state.access.records() == records


def test_tokens_are_still_revoked_when_no_more_hashes_are_kept(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("appliance.state.access.REVOKED_TOKENS_MAX", 2)
    node = Cluster()
    for number, kept in enumerate((1, 2, 2)):
        node.commit(create(CreateToken(name="a", hash=bytes([number]) * 32)))
        node.commit(revoke("a"))
        assert (len(node.state.access.revoked), node.state.access.tokens) == (kept, {})
