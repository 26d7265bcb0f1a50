"""Writes, reads and deletes series of text in a state."""

from appliance.times.nanoseconds import TIME_MAX, TIME_MIN
from appliance.tsdb.format.texts import TextReader, decode_texts
from appliance.tsdb.query.iterator import read_ascending
from appliance.tsdb.query.reader import StoredReadings
from appliance.tsdb.series.view import view_series
from raftberry.internal.v1 import command_pb2
from tests.state.alarms.batches import Reading, write_batch


def write_texts(node, readings, sensor="s", metric="m"):
    """Return the operation that writes pairs of time and text."""
    return write_batch(node.state, [Reading(sensor, metric, time, text) for time, text in readings])


def begin_reading(node, sensor="s"):
    """Return a function that reads a series as it is now."""
    series = node.state.find_series(sensor, "m", is_text=True)
    view = series and view_series(series)
    reader = node.store.reader()

    def read():
        found = {}
        texts = TextReader(reader)
        for piece in (
            read_ascending(view, StoredReadings(reader), first=TIME_MIN, last=TIME_MAX) if view else ()
        ):
            resolved = texts.texts(view.head, [view.series_ref], piece.times, piece.values)
            found.update(zip(piece.times.tolist(), resolved, strict=True))
        return found

    return read


def read(node, sensor="s"):
    return begin_reading(node, sensor)()


def delete_span(node, first, last, sensor="s"):
    """Return the operation that deletes a span, as a member forms it."""
    series = node.state.find_series(sensor, "m", is_text=True)
    delete = command_pb2.DeleteReadings(
        sensor=sensor, metric="m", is_text=True, first_unix_nano=first, last_unix_nano=last
    )
    delete.reading_count = series.reading_count if series else 0
    if kept := {time: text for time, text in read(node, sensor).items() if not first <= time <= last}:
        delete.kept.first_unix_nano = min(kept)
        delete.kept.last_unix_nano = max(kept)
        delete.kept.last_text = kept[max(kept)]
    return command_pb2.Operation(delete_readings=delete)


def purge(node):
    while node.compact_some():
        pass


def records(node):
    return [decode_texts(key, value) for key, value in node.store.reader().scan("texts")]


def stored_texts(node):
    return {text.decode() for record in records(node) for text in record.texts}
