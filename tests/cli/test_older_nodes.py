"""A command fails, and changes nothing, if its node would drop a field of the request."""

import pytest
from google.protobuf.descriptor_pb2 import FileDescriptorProto
from grpc_reflection.v1alpha import _base as reflection

ADDED_FIELDS = {"then", "after_nano", "mute", "allow_missing"}
ALARM = ("alarm", "set", "warm", "room/temperature", "--above", "8")


@pytest.fixture(autouse=True)
def older_node(monkeypatch) -> None:
    """Let the node describe its messages without some fields, as 0.9.0 does."""
    describe = reflection._file_descriptor_response

    def describe_older(*arguments, **keywords):
        response = describe(*arguments, **keywords)
        files = response.file_descriptor_response.file_descriptor_proto
        for index, file in enumerate(map(FileDescriptorProto.FromString, list(files))):
            for message in file.message_type:
                for field in [field for field in message.field if field.name in ADDED_FIELDS]:
                    message.field.remove(field)
            files[index] = file.SerializeToString()
        return response

    monkeypatch.setattr(reflection, "_file_descriptor_response", describe_older)


@pytest.mark.parametrize(
    "command",
    [
        (*ALARM, "--then", "ben", "--after", "15m"),
        (*ALARM, "--then", "ben", "--after", "15m", "--dry-run"),
        ("token", "create", "warm", "--read", "*", "--mute"),
    ],
)
def test_an_option_that_the_node_would_ignore_is_refused(raftberry, command: tuple[str, ...]) -> None:
    result = raftberry(*command)
    assert result.status != 0
    assert "older version, which would ignore a part of this command" in result.err
    assert "warm" not in raftberry(command[0], "list").out


def test_the_options_that_the_node_knows_work(raftberry) -> None:
    assert raftberry(*ALARM, "--reset", "all").status == 0
    assert "warm" in raftberry("alarm", "list").out
