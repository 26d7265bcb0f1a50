"""Every pure decoder with its valid examples and the errors it may raise.

Both hypothesis (test_decoders.py) and coverage-guided fuzzing (guided.py) use this table. `run` takes any bytes, and
an exception that is not in `answers` is a defect. Where a decoder checks a checksum first, the target puts the right
one there, so that the code behind it is reached.
"""

from __future__ import annotations

import io
import re
import tempfile
import zipfile
from collections.abc import Callable, Sequence
from contextlib import suppress
from datetime import datetime
from functools import cache
from pathlib import Path
from typing import Final

import numpy as np
import openpyxl
from google.protobuf.message import DecodeError
from msgspec import Struct, field
from starlette.requests import Request

from appliance import features
from appliance.alarms.interfaces import Message
from appliance.alarms.notify.mail_text import mail_of
from appliance.alarms.notify.push import push_request
from appliance.api.failures import status_of
from appliance.api.write.elements import sequence_of
from appliance.config.load import load, parse_members
from appliance.consensus.plausible import implausible
from appliance.consensus.snapshot_chunks import RecordDecoder, encode_records
from appliance.errors import (
    ConditionFailed,
    ConfigurationError,
    CorruptData,
    DataDirectoryRefused,
    Fatal,
    InvalidArgument,
    NotApplied,
    WrittenByNewer,
)
from appliance.host.peer_calls import decode_call, encode_call
from appliance.host.wired import one_wire
from appliance.host.wired.sensor import NoReading
from appliance.ingest.spool.spool import scan
from appliance.ingest.wired import carried
from appliance.model import (
    DEFLATED,
    ClusterId,
    Configuration,
    Entry,
    HardState,
    Member,
    MemberId,
    PeerMemory,
    Position,
    ValueType,
)
from appliance.mqtt.broker.codec.reasons import PacketError
from appliance.mqtt.discovery.configs import UnreadableConfig
from appliance.mqtt.messages.large_messages import VALUES_MAX
from appliance.mqtt.messages.leaves import BAD_VALUE
from appliance.mqtt.messages.parsed import MessageRefused
from appliance.mqtt.messages.reader import read_message
from appliance.names.globs import matcher
from appliance.names.origins import FieldType, Origin
from appliance.node.recovery.backup_file import BackupReader, encode_backup
from appliance.peers.founding import Founder, FoundingDesk, decide_founding, decode_founder_response
from appliance.peers.wire import BadFrame, decode_frame, decode_response
from appliance.state import StateMachine, StateOptions
from appliance.state.alarms.mail_urls import parse_mail_url
from appliance.state.alarms.push_urls import PUSH_KINDS
from appliance.state.alarms.quiet_hours import DAY_MINUTES, minute_text, parse_minute
from appliance.state.alarms.rules import Target as AlarmTarget
from appliance.state.alarms.urls import check_url, shown
from appliance.state.configuration import decode_configuration, encode_configuration
from appliance.state.entry import command_of, encode_entry
from appliance.state.layouts import decode_producer, encode_producer
from appliance.state.operations import (
    delete_key,
    encode_command,
    put_key,
    raise_feature_level,
    set_series,
    write_readings,
)
from appliance.state.producers import Producer
from appliance.state.settings.topic_keys import TopicKeys
from appliance.storage import layout, ring_pages
from appliance.storage.batch import Append, BeginLap, JournalState
from appliance.storage.identity import Identity, decode_identity, encode_identity
from appliance.storage.records import HEADER, decode_record, encode_record
from appliance.storage.ring_journal import RingJournal
from appliance.storage.spool_frames import MARKER as SPOOL_MARKER
from appliance.storage.spool_frames import encode_frames
from appliance.storage.store import TABLES, Record
from appliance.times.iso import BareNumber, read_time
from appliance.tools.importer.collected import Collected
from appliance.tools.importer.opening import check_is_text
from appliance.tools.importer.refusal import FileRefused
from appliance.tools.importer.table.options import ImportOptions
from appliance.tools.importer.table.reader import read_table
from appliance.tools.importer.typed_export import read_typed_export, typed_form
from appliance.tools.importer.workbook import read_workbook
from appliance.tsdb.encoding.batch import Batch, name_id, ref_id
from appliance.tsdb.encoding.batch_codec import encode_batch
from appliance.tsdb.encoding.chunks import Span, load_chunk
from appliance.tsdb.encoding.columns import decode_columns, encode_columns
from appliance.tsdb.encoding.kinds import INTEGER_KIND, TEXT_KIND
from appliance.tsdb.encoding.series_keys import key_of, text_key
from appliance.tsdb.format.blocks import decode_block
from appliance.tsdb.format.row_groups import Readings, decode_row_groups, decode_series_of, encode_row_group
from appliance.tsdb.format.summaries import Summaries, decode_summaries, encode_summaries, summaries_of
from appliance.tsdb.format.texts import TextRecord, decode_texts, encode_texts
from appliance.tsdb.query.spec import QuerySpec
from appliance.tsdb.series.present_readings import decode_group
from appliance.util.units import parse_duration, parse_size
from appliance.web.logins.cookies import cookie_of
from raftberry.internal.v1 import backup_pb2, command_pb2, peer_pb2
from raftberry.internal.v1.spool_pb2 import SpoolRecord
from raftberry.v1 import reading_pb2
from tests.api.write.writing import WritingNode
from tests.fuzz import discovery_messages, mqtt_streams
from tests.host.fake_sys import AFTER_RESET, BAD_CRC, w1_slave
from tests.ingest.influx.both_ways import read_both_ways
from tests.ingest.spool.memory import MemorySpoolFile
from tests.names.references import encode_origin
from tests.simulation.ring_disk import RingDisk
from tests.state.broker.changes import one_of_each
from tests.state.descriptions import changes as description_changes
from tests.state.fakes import Cluster, FakeReader, write
from tests.state.releases.recordings import recorded
from tests.storage.memory import MemoryJournal

MEMBERS: Final = (Member(MemberId(1), "n1", 1, "n1:7441"), Member(MemberId(2), "n2", 2, "n2:7441"))
DAMAGED: Final = (CorruptData, DataDirectoryRefused)


class Target(Struct, frozen=True):
    """A decoder to fuzz. `seeds` are valid inputs, `examples` is the number that hypothesis tries in CI."""

    run: Callable[[bytes], None]
    seeds: Sequence[bytes]
    answers: tuple[type[BaseException], ...] = ()
    examples: int = 300
    words: Sequence[bytes] = field(default=())
    """Parts of the grammar, for targets that parse text."""


def _scan_spool(data: bytes) -> None:
    """Read the bytes as a spool's file, and as the record in an intact frame."""
    file = MemorySpoolFile()
    for file.data in (data, encode_frames([data], 0)):
        scan(file)


# peers ---------------------------------------------------------------------------------------------------


def _frame(data: bytes) -> None:
    implausible(decode_frame(data, sender=None), 5)


def _response(data: bytes) -> None:
    decode_response(data)


def _found_request(data: bytes) -> None:
    desk = FoundingDesk("n1", MemberId(1), ["n1", "n2"])
    desk.answer(peer_pb2.FoundRequest.FromString(data)).SerializeToString()


def _found_response(data: bytes) -> None:
    own = Founder("n1", MemberId(1), {"n1": "n1:7441", "n2": "n2:7441"})
    answer = decode_founder_response(peer_pb2.FoundResponse.FromString(data))
    founding = decide_founding(own, {"n2": answer})
    if founding is not None:
        assert founding.cluster_id
        assert MemberId(1) in {member.member_id for member in founding.members}, "founded without this node"
        names = tuple(member.name for member in founding.members)
        kept = Identity(MemberId(1), "n1", "m", founding.cluster_id, names, founding.members)
        assert decode_identity(encode_identity(kept)) == kept


FRAMES: Final = [
    peer_pb2.Frame(from_member=1, boot_count=2, term=3, high_index=4, **{kind: body}).SerializeToString()
    for kind, body in {
        "hello": peer_pb2.Hello(protocol=1, cluster_id=5, name="n1", to_member=2, boot_nonce=7, version="1"),
        "append_entries": peer_pb2.AppendEntries(
            prev_log_index=4,
            prev_log_term=3,
            commit_index=4,
            entries=[peer_pb2.LogEntry(term=3, command=b"\0\x08\x01")],
        ),
        "forward": peer_pb2.Forward(operations=[put_key("a", b"b").SerializeToString()], requests=[1]),
        "snapshot_chunk": peer_pb2.SnapshotChunk(transfer_id=1, snapshot_index=4, data=b"abc", last=True),
    }.items()
]

# state ---------------------------------------------------------------------------------------------------


def column_bytes(count: int, *, value_type: ValueType) -> command_pb2.SeriesColumns:
    times = np.arange(count, dtype="<i8") * 1_000_000_000 + 1_700_000_000_000_000_000
    values = np.arange(count, dtype="<i8") if value_type is ValueType.INTEGER else np.sin(np.arange(count))
    return encode_columns("cellar", "temperature", times, values, value_type=value_type)


def _column(data: bytes) -> None:
    decoded = decode_columns(command_pb2.SeriesColumns.FromString(data))
    assert len(decoded.times) == len(decoded.values)


def _command(data: bytes) -> None:
    """Decode a command and apply it.

    Apply must accept whatever decodes, and its results must be encodable for a client.
    """
    # A few commands meet the first level, whose checkpoints have another form.
    node = Cluster(level=features.LEVEL if len(data) % 4 else features.FIRST)
    for result in node.state.apply(node.state.position.index + 1, 1, data).results:
        if result.error is not None:
            status_of(result.error)
    node.reopen()


def _deflated(data: bytes) -> None:
    command_of(9, DEFLATED + data)


def _configuration(data: bytes) -> None:
    decode_configuration(7, data)


def _summaries(data: bytes) -> None:
    key_size = 25 if data[24:25] in (b"\x02", b"\x03") else 24
    decode_summaries(data[:key_size], data[key_size:])


def _block(data: bytes) -> None:
    block = decode_block(data[:24], data[24:])
    for chunk in block.chunks:
        load_chunk(chunk, value_type=block.value_type, where="block")


def _texts(data: bytes) -> None:
    decode_texts(data[:16], data[16:]).by_id()


def _text_records() -> list[bytes]:
    records = (TextRecord(1, 0, 9, [b"unavailable", b"not_home" * count]) for count in (1, 20))
    return [key + value for _, key, value in map(encode_texts, records)]


def _row_group(data: bytes) -> None:
    decode_row_groups([(b"", data)] * 2)
    decode_series_of(b"", data, 2)


def _row_groups() -> list[bytes]:
    readings = Readings(np.arange(1, 4).repeat(3), np.tile(np.arange(3), 3), np.arange(9))
    return [encode_row_group(readings), encode_row_group(readings, is_text=readings.refs == 2)]


def _present_readings(data: bytes) -> None:
    decode_group(b"n", data)


def _producer(data: bytes) -> None:
    encode_producer(decode_producer(b"p*t", data))


def _producer_with_token() -> bytes:
    producer = Producer("p*t")
    producer.record(1, fingerprint=2, index=3, result=4, subject=5)
    return encode_producer(producer)


def _image(records: Sequence[Record]) -> None:
    """Restore a state from the records of a checkpoint or a snapshot, then query, hash and save it."""
    tables = {(table, key): value for table, key, value in records}
    position = Position(40, 3)
    machine = StateMachine.restore(FakeReader(position, tables), StateOptions())
    for _ in machine.latest("", ""), machine.series("", ""), machine.keys(""), machine.members():
        list(_)
    for chunk in machine.prepare_query(QuerySpec("", ""), FakeReader(position, tables)).run():
        assert len(chunk.times) == len(chunk.values)
    machine.hash(FakeReader(position, tables))
    operations = [
        write_readings([column_bytes(3, value_type=ValueType.FLOAT)], producer_id="p", sequence=9),
        put_key("a", b"z"),
    ]
    machine.apply(41, 3, encode_command(operations, time_unix_nano=1, elapsed_nano=1))
    list(machine.capture_checkpoint().batches(lambda: FakeReader(position, tables)))


@cache
def _image_records() -> list[Record]:
    """Return the records of a small state that has something in every table and was saved in two checkpoints."""
    made = Cluster()
    made.apply(
        command_pb2.Operation(found=command_pb2.FoundCluster(members=[_wire_member(m) for m in MEMBERS]))
    )
    made.apply(put_key("a", b"1", ttl_seconds=4), put_key("b", b"2", producer_id="p", sequence=1))
    made.apply(write_readings([column_bytes(4_000, value_type=ValueType.FLOAT)], producer_id="p", sequence=2))
    made.checkpoint()
    made.apply(
        write_readings([column_bytes(100, value_type=ValueType.FLOAT)]),
        delete_key("nobody", if_mod_revision=9),
    )
    made.apply(write([1, 2], [1.0, 2.0], "short series"))
    made.apply(set_series("cellar", "temperature", unit="C", labels={"room": "1"}))
    made.apply(*description_changes.one_of_each())
    made.state.broker.apply_changes(one_of_each())
    made.checkpoint()
    return list(made.store.reader().records())


def _wire_member(member: Member) -> command_pb2.Member:
    return command_pb2.Member(
        member_id=member.member_id, name=member.name, number=member.number, peer_address=member.peer_address
    )


def _snapshot(data: bytes) -> None:
    """Decode a snapshot in three pieces, as chunks divide it. Keep its records as the installer does."""
    decoder, records = RecordDecoder(), []
    for start in range(0, len(data), max(1, len(data) // 3)):
        records += decoder.feed(data[start : start + max(1, len(data) // 3)])
    if decoder.is_complete:
        _image(records)


def _store_record(data: bytes) -> None:
    """Replace one record of a complete checkpoint. The first byte chooses the record, the rest is its value.

    The records of the first release's checkpoint are counted first, and then those of today's.
    """
    old, new = oldest_records(), sample_records()
    place = int.from_bytes(data[:1]) % len(old + new)
    records, place = (old, place) if place < len(old) else (new, place - len(old))
    records[place] = (*records[place][:2], data[1:])
    _image(records)


def sample_records() -> list[Record]:
    """Return the records of the sample checkpoint, in a list that the caller may change."""
    return list(_image_records())


def oldest_records() -> list[Record]:
    """Return those of such a checkpoint in the formats of the first release."""
    return [(table, bytes.fromhex(key), bytes.fromhex(value)) for table, key, value in recorded(3, "sample")]


def _backup(data: bytes) -> None:
    _image(list(BackupReader(io.BytesIO(data)).records()))


def backup_bytes() -> bytes:
    records = sample_records()
    tables = {(table, key): value for table, key, value in records}
    return b"".join(encode_backup(backup_pb2.BackupHeader(), FakeReader(Position(40, 3), tables)))


# storage -------------------------------------------------------------------------------------------------


def _sealed(key: bytes, decode: Callable[[bytes], object]) -> Callable[[bytes], None]:
    """Return a target that puts the right checksum before the payload."""

    def run(data: bytes) -> None:
        decode(encode_record(key, data))

    return run


def _ring_page(data: bytes) -> None:
    """Decode the bytes as a page. Then make them the payload of a sound first page, and start a journal on it."""
    with suppress(CorruptData):
        ring_pages.pages_of_lap([data], 1)
    disk = RingDisk()
    backing = MemoryJournal(disk.backing)
    backing.commit([Append(((b"\1", 2, 1), (b"\1", 3, 1))), BeginLap(1)])
    disk.ring.pages = [ring_pages.encode_sectors(0, 1, data[:3_990])]
    journal = RingJournal(backing, disk.ring)
    found = journal.recover()
    journal.begin_boot()
    assert backing.recover().last == found.last


def _ring_payloads() -> list[bytes]:
    pages = (
        ring_pages.RingPage(1, entries=((b"\0abc", 4, 1), (b"\1", 5, 2)), peers=PEERS),
        ring_pages.RingPage(1, 3),
    )
    contents = (ring_pages.encode_page(0, page) or b"" for page in pages)
    return [content[15:][: int.from_bytes(content[13:15], "big")] for content in contents]


def _payload(key: bytes, record: bytes) -> bytes:
    return bytes(decode_record(key, record, where="seed"))


ENTRY: Final[Entry] = (b"\0\x08\x01", 7, 3)
JOURNAL_STATE: Final = JournalState(Position(1, 0), Position(7, 3), HardState(3, MemberId(1), 6, 7))
PEERS: Final = {MemberId(1): PeerMemory(2, 9), MemberId(2): PeerMemory(1, 4)}
IDENTITY: Final = Identity(MemberId(1), "n1", "machine", 5, ("n1", "n2"), MEMBERS)  # type: ignore[arg-type]
IDENTITY_KEY: Final = b"identity"


def _envelope(data: bytes) -> None:
    decode_record(b"key", data, where="a record")


# text ----------------------------------------------------------------------------------------------------

_folder = tempfile.TemporaryDirectory(prefix="raftberry-fuzz-")


def _csv(data: bytes) -> None:
    file = Path(_folder.name, "rows.csv")
    file.write_bytes(data)
    lenient = ImportOptions(skips_bad_cells=True, takes_switches=True)
    stated = ImportOptions(time_format="%F %H:%M", skips_bad_cells=True)
    for options in (ImportOptions(), lenient, stated, ImportOptions(sensor="s", metric="m", dates="ymd")):
        collected = Collected()
        try:
            check_is_text(file)
            read_table(
                file,
                collected,
                options,
                file_sensor="s",
                now_unix_nano=1_790_000_000 * 10**9,
                on_progress=lambda _: None,
            )
            collected.finish()
        except FileRefused:
            continue


def _typed_export(data: bytes) -> None:
    file = Path(_folder.name, "typed.csv")
    file.write_bytes(data)
    for options in (ImportOptions(), ImportOptions(skips_bad_cells=True)):
        collected = Collected()
        try:
            if form := typed_form(file):
                read_typed_export(file, form, collected, options, lambda _: None)
                collected.finish()
        except FileRefused:
            continue


def _sheet(data: bytes) -> None:
    """Read a workbook whose row group has these rows."""
    file = Path(_folder.name, "book.xlsx")
    with zipfile.ZipFile(io.BytesIO(_empty_workbook())) as empty, zipfile.ZipFile(file, "w") as book:
        for name in empty.namelist():
            book.writestr(
                name, re.sub(rb"(?<=<sheetData>).*(?=</sheetData>)", lambda _: data, empty.read(name))
            )
    collected = Collected()
    read_workbook(
        file,
        collected,
        ImportOptions(),
        file_sensor="s",
        now_unix_nano=1_790_000_000 * 10**9,
        on_progress=lambda _: None,
    )
    collected.finish()


@cache
def _empty_workbook() -> bytes:
    """Return a workbook whose style 1 is that of a time."""
    book = openpyxl.Workbook()
    book.worksheets[0].append([datetime(2026, 1, 5)])
    content = io.BytesIO()
    book.save(content)
    return content.getvalue()


def _mqtt_message(data: bytes) -> None:
    """Read a topic, a line end and a payload. A node survives any error of the parser, but each one is a bug."""
    topic, _, payload = data.partition(b"\n")
    try:
        keys = TopicKeys("#", ("id", "tags.host"), "ts") if len(data) % 4 == 0 else None
        found = read_message(topic.decode(errors="replace"), payload, 1_790_000_000 * 10**9, keys=keys)
    except MessageRefused as error:
        if error.__cause__ is not None:
            raise
    else:
        texts = [value for _, value, _ in found.values if isinstance(value, str)]
        numbers = [value for _, value, _ in found.values if not isinstance(value, str)]
        number_series = {series for series, value, _ in found.values if not isinstance(value, str)}
        assert max(len(texts), len(number_series)) <= VALUES_MAX
        assert all(sensor and metric for (sensor, metric), _, _ in found.values)
        assert all(number - number == 0 or number is BAD_VALUE for number in numbers)
        assert all(len(text.encode()) <= 1_024 for text in texts)


def _line_protocol(data: bytes) -> None:
    """Read lines one by one and as columns, which must agree. The first byte chooses the unit of their times."""
    read_both_ways(data[1:] + b"\n", (1, 0, 10**9)[sum(data[:1]) % 3], slice_bytes=300)


def _configuration_file(data: bytes) -> None:
    file = Path(_folder.name, "raftberry.toml")
    file.write_bytes(data)
    load(path=file, environment={}, flags={"node.name": "n1"})


def _settings(data: bytes) -> None:
    """Read settings of the environment and of flags, as NAME=VALUE."""
    name, _, value = data.decode("utf-8", "replace").partition("=")
    load(path=Path("/dev/null"), environment={f"RAFTBERRY_{name.upper()}": value}, flags={"node.name": "n1"})


def _text(*parsers: Callable[[str], object]) -> Callable[[bytes], None]:
    def run(data: bytes) -> None:
        text = data.decode("utf-8", "replace")
        for parse in parsers:
            try:
                parse(text)
            except ValueError:
                continue

    return run


def _time_of_day(data: bytes) -> None:
    minute = parse_minute("quiet", data.decode("utf-8", "replace"))
    assert minute < DAY_MINUTES
    assert parse_minute("quiet", minute_text(minute)) == minute


def _alarm_target(data: bytes) -> None:
    """Make the request for each kind of target that takes the URL."""
    url = data.decode("utf-8", "replace").strip()
    shown(url)
    for kind in ("email", *PUSH_KINDS):
        try:
            check_url(url, kind)
        except InvalidArgument:
            continue
        message = Message(AlarmTarget("t", kind, url), note="note")
        if kind == "email":
            assert mail_of(message, parse_mail_url(url)).as_bytes().count(b"\n\n") == 1
        else:
            push_request(message)


def _glob(data: bytes) -> None:
    pattern, _, name = data.decode("utf-8", "replace").partition("\n")
    matcher(pattern[:200])(name[:200] or "a" * 200)


def _write_request(data: bytes) -> None:
    sequence_of(data)
    node = WritingNode()
    try:
        operation = node.convert(data)
    except NotApplied as error:
        status_of(error)
        return
    assert operation.ByteSize() < 2 * len(data) + 1_000
    (result,) = node.cluster.apply(operation).results
    # A write may hold floats and integers of one series; apply refuses that. Validation must catch every other fault
    # earlier.
    is_right = result.error is None or isinstance(result.error, ConditionFailed)
    assert is_right, f"what the API let pass was refused by apply: {result.error!r}"


def _request_bytes() -> list[bytes]:
    one = reading_pb2.Readings(sensor="s", metric="m", value=[1.5])
    text = reading_pb2.Readings(sensor="s", metric="m", time_unix_nano=[1, 2], text_value=["on", ""])
    many = reading_pb2.Readings(sensor="s", metric="n", time_unix_nano=range(70), int_value=range(70))
    return [
        reading_pb2.WriteRequest(readings=[one], producer_id="p", sequence=4).SerializeToString(),
        reading_pb2.WriteRequest(readings=[one, many]).SerializeToString(),
        reading_pb2.WriteRequest(readings=[one, text] * 16).SerializeToString(),
    ]


def _commands() -> list[bytes]:
    operations = [
        [put_key("a", b"b", if_mod_revision=0, ttl_seconds=4, producer_id="p", sequence=1), delete_key("a")],
        [
            write_readings([column_bytes(1, value_type=ValueType.FLOAT)]),
            write_readings([column_bytes(100, value_type=ValueType.INTEGER)]),
        ],
        [set_series("s", "m", unit="C", labels={"a": "b"})],
        description_changes.one_of_each(),
        [raise_feature_level(features.LEVEL), *_batches()],
    ]
    return [encode_command(each, time_unix_nano=1, elapsed_nano=1) for each in operations]


def _batches() -> list[command_pb2.Operation]:
    """Return a batch by name with a run, a text and an origin, and one for the same series by ref."""
    names = [key_of("s", "m"), text_key(key_of("s", "m"))]
    origin = encode_origin(Origin("m", (("sensor", "s"),), "value", FieldType.INTEGER))
    operations = []
    for number, text in (
        (name_id(0, INTEGER_KIND), name_id(1, TEXT_KIND)),
        (ref_id(1, INTEGER_KIND), ref_id(2, TEXT_KIND)),
    ):
        series = np.array([number] * 70 + [text, number])
        batch = Batch(
            series, np.arange(72), np.zeros(72, np.int64), names, [b"unavailable"], [(number, origin)]
        )
        operations.append(command_pb2.Operation())
        encode_batch(batch, operations[-1].write_batch)
    return operations


TOML: Final = b"""[node]
name = "n1"
[cluster]
initial_members = { n1 = "localhost:1", n2 = "b:1" }
heartbeat = "150ms"
[storage]
size_max = "8GiB"
[client]
address = "127.0.0.1:7440"
"""


def _blocks() -> list[bytes]:
    return [key + value for table, key, value in sample_records() if table == "blocks"]


def _summary_records() -> list[bytes]:
    row = dict.fromkeys(Summaries._fields, 1)
    rows = [row | {"begin": time, "end": time + 1} for time in range(0, 40, 2)]
    records = (
        encode_summaries(1, Span(0, 99), summaries_of(rows[:count], ValueType.FLOAT), record_format)
        for count in (1, 20)
        for record_format in (1, 2, 3)
    )
    return [key + value for _, key, value in records]


def _store_records() -> list[bytes]:
    records = oldest_records() + sample_records()
    return [bytes([place]) + value for place, (_, _, value) in enumerate(records)]


PEER_CALL = encode_call(ClusterId(1), MemberId(2), 7441)

TARGETS: Final[dict[str, Target]] = {
    "peer_frame": Target(_frame, FRAMES, (BadFrame,)),
    "peer_response": Target(
        _response, [peer_pb2.ExchangeResponse(taken_bytes=4).SerializeToString()], (BadFrame,), 100
    ),
    "found_request": Target(
        _found_request,
        [peer_pb2.FoundRequest(name="n2", member_id=2, founders=["n1", "n2"]).SerializeToString()],
        (DecodeError,),
        100,
    ),
    "found_response": Target(
        _found_response,
        [
            peer_pb2.FoundResponse(name="n2", member_id=2, founders=["n1", "n2"]).SerializeToString(),
            peer_pb2.FoundResponse(
                name="n2",
                member_id=2,
                founders=["n1", "n2"],
                cluster_id=5,
                known_member_id=1,
                members=[_wire_member(m) for m in MEMBERS],
            ).SerializeToString(),
        ],
        (DecodeError, DataDirectoryRefused, ConfigurationError),
    ),
    "columns": Target(
        _column,
        [
            column_bytes(n, value_type=one).SerializeToString()
            for n in (1, 64, 3_000)
            for one in (ValueType.FLOAT, ValueType.INTEGER)
        ],
        (DecodeError, InvalidArgument),
        400,
    ),
    "command": Target(_command, _commands(), (Fatal,), 300),
    "deflated_entry": Target(
        _deflated,
        [encode_entry(command * 20, may_deflate=True).removeprefix(DEFLATED) for command in _commands()],
        (Fatal,),
        300,
    ),
    "configuration": Target(
        _configuration, [encode_configuration(Configuration(2, MEMBERS, (MemberId(9),), 2))], (Fatal,), 100
    ),
    "block": Target(_block, _blocks(), DAMAGED, 400),
    "summaries": Target(_summaries, _summary_records(), DAMAGED, 400),
    "texts": Target(_texts, _text_records(), DAMAGED, 200),
    "row_group": Target(_row_group, _row_groups(), DAMAGED, 400),
    "present_readings": Target(_present_readings, [b"\x01" + bytes(50)], DAMAGED, 100),
    "producer": Target(_producer, [_producer_with_token()], DAMAGED, 100),
    "store_record": Target(
        _store_record, _store_records(), DAMAGED, 250, words=[b"\xff" * 8, b"\x7f" + b"\xff" * 7, bytes(8)]
    ),
    "snapshot_stream": Target(_snapshot, [b"".join(encode_records(sample_records()))], DAMAGED, 150),
    "backup": Target(_backup, [backup_bytes()], DAMAGED, 100),
    "record": Target(_envelope, [encode_record(b"key", b"payload")], DAMAGED, 200),
    "journal_entry": Target(
        _sealed(layout.entry_key(7), lambda record: layout.decode_entry(7, record)),
        [layout.encode_entry(ENTRY)[1][HEADER.size :]],
        DAMAGED,
        200,
    ),
    "journal_ring_page": Target(_ring_page, _ring_payloads(), DAMAGED),
    "journal_state": Target(
        _sealed(layout.STATE_KEY, layout.decode_state),
        [_payload(layout.STATE_KEY, layout.encode_state(JOURNAL_STATE))],
        DAMAGED,
        100,
    ),
    "journal_peers": Target(
        _sealed(layout.PEERS_KEY, layout.decode_peers),
        [_payload(layout.PEERS_KEY, layout.encode_peers(PEERS))],
        DAMAGED,
        100,
    ),
    "journal_boot": Target(
        _sealed(layout.BOOT_KEY, layout.decode_boot_count),
        [_payload(layout.BOOT_KEY, layout.encode_boot_count(3))],
        DAMAGED,
        60,
    ),
    "identity": Target(
        _sealed(IDENTITY_KEY, decode_identity),
        [_payload(IDENTITY_KEY, encode_identity(IDENTITY).removesuffix(b"\n"))],
        DAMAGED,
    ),
    "write_request": Target(_write_request, _request_bytes(), (), 400),
    "typed_export": Target(
        _typed_export,
        [
            b'time,sensor,metric,value,value_type\n2026-01-31T12:00:00Z,a,b,"\'1\r\n",text\n2026-02-01,a,b,7,integer\n',
            b'sensor;a;a\ntime;b;b\nvalue_type;float;text\n2026-01-31 12:00:00,000;1,5;"x"\n2026-02-01;nan;\n',
        ],
        words=[b'"', b"\0", b"\r", b"text", b"integer", b"float", b"9" * 20],
    ),
    "csv": Target(
        _csv,
        [
            b"timestamp,value\n2026-01-31T12:00:00Z,1.5\n1700000000,2\n",
            b'value,timestamp,sensor,note\n"1",1700000000,a,b\n',
            b"0;04.08.21;23:45;21,5\n1;05.08.21;00:00;21,6\n2;05.0",
            b'Timestamp;"Timezone : Europe/Rome";t [W/m^2]\n1767607200;"2026/01/05 11:00:00";1\n',
            b'name,tags,time,room,t\nair,,1767607200000000000,a,1\nname,tags,time,v\nb,"c=d",1767607200,true\n',
            b"#group,false,false,true\n#datatype,dateTime,double,string\n#default,,,t\n,_time,_value,_field\n"
            b",2026-01-05T10:00:00Z,1,\n\n,_time,_measurement,a\n,2026-01-05T10:00:00Z,m,2\n",
        ],
        words=[
            b'"',
            b"\n",
            b"\r",
            b",",
            b"\0",
            b"nan",
            b"1e999",
            b"9" * 5_000,
            b"2026-02-30",
            b"\xef\xbb\xbf",
        ],
    ),
    "sheet": Target(
        _sheet,
        [
            b'<row r="1"><c r="A1" t="inlineStr"><is><t>time</t></is></c><c t="str"><v>t</v></c></row>'
            b'<row r="2"><c r="A2" s="1"><v>46027.5</v></c><c r="B2"><v>21.5</v></c></row>'
        ],
        (FileRefused,),
        100,
        words=[b"1e999", b"-", b"XFD", b' t="b"', b' t="s"', b' t="d"', b"9" * 5_000],
    ),
    "line_protocol": Target(
        _line_protocol,
        [
            b'0cpu,host=a\\ b idle=93.5,n=-8i,u=1u,on=t,s="x, \\"y\\"\n" 1780000000000000000\r\n# c\nm v=1e3',
            b'1a t="YQ==",v=.5 1780000000\n\n b,k="v"  v=F 1780000000123\na t=""',
        ],
        words=[
            b" ",
            b",",
            b"=",
            b'"',
            b'="',
            b"\\",
            b"\n",
            b"\r\n",
            b"#",
            b"i",
            b"u",
            b"-",
            b"\xff",
            b"9" * 19,
        ],
    ),
    "mqtt_message": Target(
        _mqtt_message,
        [
            b'rtl_433/events\n{"time":"2026-01-31T12:00:00Z","model":"TH","id":11,"channel":"A","t":nan}',
            b'domoticz/in\n{"idx":7,"svalue":"20.4;48","ts":1780000000.5,"rx":[{"rssi":-1,"eui":"01"}]}',
            b'a/set\nair,room=a t=3.5,n=8i,s="x" 1780000000\nair t=4',
            b"a/b\n1780000000.5:1:2",
            b'plc\n{"l":[[{"id":"a","v":1,"q":false,"t":1780000000}],{"type":"t","ch":1},{"ts":1780000000,"x":1}]}',
            b'a/b\n[{"bn":"a:","bt":1.78e9,"bv":1,"n":"x","v":2},{"n":"x","t":-5,"vs":"a"}]',
        ],
        words=[
            b'"',
            b"{",
            b"}",
            b"[",
            b"]",
            b",",
            b":",
            b"\\",
            b"\\ud800",
            b"1e999",
            b"1e308",
            b"9" * 5_000,
            b"/",
        ],
    ),
    "mqtt_discovery": Target(
        discovery_messages.describe_message,
        discovery_messages.MESSAGES,
        (UnreadableConfig,),
        100,
        words=[b'"', b"[]", b"{}", b"null", b"~", b"/", b"\\u0000", b"9" * 600],
    ),
    "mqtt_tasmota": Target(
        discovery_messages.describe_tasmota_message,
        discovery_messages.TASMOTA_MESSAGES,
        (UnreadableConfig,),
        100,
        words=[b'"', b"[]", b"null", b"%topic%", b"/", b"\\u0000", b"9" * 600],
    ),
    "mqtt_template": Target(
        discovery_messages.describe_template,
        discovery_messages.TEMPLATES,
        examples=100,
        words=discovery_messages.TEMPLATE_WORDS,
    ),
    "mqtt_packets": Target(mqtt_streams.read_stream, mqtt_streams.SESSIONS, (PacketError,), 400),
    "mqtt_topics": Target(
        mqtt_streams.match_names,
        [b"a/b\na/+\n#\n$SYS/a\n+/a\n$share/g/a/#\na\n/\na b/c"],
        words=[b"/", b"+", b"#", b"\n", b"$", b"a", b"$share/"],
    ),
    "mqtt_filters": Target(
        mqtt_streams.match_settings,
        [b"a/b\na/+\n#\n$SYS/a\n+/a\na/#\na\n/\nab/c"],
        words=[b"/", b"+", b"#", b"\n", b"$", b"a"],
    ),
    "configuration_file": Target(
        _configuration_file,
        [TOML],
        (ConfigurationError,),
        words=[
            b"[",
            b"]",
            b"{",
            b'"',
            b"\n",
            b"= 1e400",
            b"-1",
            b"0x1",
            b"[[node]]",
            b"2026-01-01",
            b"= nan",
        ],
    ),
    "settings": Target(
        _settings,
        [
            b"node__name=n1",
            b"cluster__initial_members=n1=localhost:1,n2=b:2",
            b"storage__size_max=9GiB",
            b"log__level=info",
        ],
        (ConfigurationError,),
        words=[b"__", b"=", b",", b":", b"[", b"]", b"65536", b"1e9", b"-1", b"\xff"],
    ),
    "units": Target(
        _text(
            parse_size,
            parse_duration,
            parse_members,
            lambda t: read_time(t, now_unix_nano=0, zone=None, number=BareNumber.SECONDS_OR_NANOSECONDS),
            lambda t: read_time(t, now_unix_nano=0, zone=None, number=BareNumber.MILLISECONDS),
        ),
        [
            b"64MiB",
            b"1.5s",
            b"n1=a:1",
            b"2026-01-31T12:00:00.5+02:00",
            b"-1h",
            b"1700000000",
            b"2026-01-31 12:00:00.250 CET",
            b"2026-01-31 12:00 +03",
        ],
        words=[b"9" * 5_000, b".", b"e", b"inf", b"\xd9\xa1", b" ", b"-"],
    ),
    "cookie": Target(
        lambda data: cookie_of(Request({"type": "http", "headers": [(b"cookie", data)]}), "raftberry_login"),
        [b'other="a\\"b"; raftberry_login=Ab-_9'],
        words=[b";", b"=", b"\\", b"raftberry_login="],
    ),
    "peer_call": Target(
        lambda data: decode_call(data, PEER_CALL), [PEER_CALL], words=[b"member=", b"port=", b"99999", b"\n"]
    ),
    "one_wire": Target(
        lambda data: one_wire.parse(data.decode("ascii", "replace").strip()),
        [w1_slave(23.125).encode(), w1_slave(-10).encode()],
        (NoReading,),
        words=[AFTER_RESET.encode(), BAD_CRC.encode(), b"9" * 5_000, b"-", b"\n", b"NO"],
    ),
    "spool": Target(
        _scan_spool,
        [
            encode_frames(
                [SpoolRecord(number=1, readings=[{"sensor": "s", "text": b"on"}]).SerializeToString()] * 2, 0
            )
        ],
        (WrittenByNewer,),
        words=[SPOOL_MARKER],
    ),
    "carried_readings": Target(
        lambda data: list(carried.records(io.BytesIO(carried.MAGIC + data))),
        [carried.encode(reading_pb2.Readings(sensor="wired/a", metric="m", time_unix_nano=[1], value=[2]))],
        (CorruptData,),
    ),
    "time_of_day": Target(_time_of_day, [b"22:00", b"7:05", b"24:00"], (InvalidArgument,)),
    "alarm_target": Target(
        _alarm_target,
        [
            b"smtps://me%40a.example:pass@mail.example:465?to=a@b.example,c@d.example&from=e@f.example",
            b"https://api.telegram.org/bot1:a/sendMessage?chat_id=-1&message_thread_id=2",
            b"http://[fd00::1]/message?token=a&priority=10",
            b"https://api.pushover.net/1/messages.json?token=" + b"a" * 30 + b"&user=" + b"b" * 30,
        ],
        words=[b"%0D%0A", b"%00", b"%FF", b"@", b":", b"[", b"]", b"..", b"&to=", b"\xc3\xbc", b"9" * 5_000],
    ),
    "glob": Target(
        _glob,
        [b"*\nabc", b"[!a-c]?*x\nabcx", b"a*b*c*d*e*f*g*h"],
        words=[b"[", b"]", b"*" * 20, b"*a" * 40, b"[z-a]", b"[[", b"[a-", b"\\", b"(?", b"[!]"],
    ),
}

assert set(TABLES) >= {table for table, _, _ in sample_records()}
