"""Closed pipes, full disks and questions without an answer, with real processes."""

from __future__ import annotations

import subprocess
import sys

import pytest

from tests.cli.served_node import ServedNode

pytestmark = pytest.mark.slow

FULL = "/dev/full"


def run(node: ServedNode, *arguments: str, redirect: str = "") -> subprocess.CompletedProcess[str]:
    command = [sys.executable, "-m", "appliance", *arguments, "-e", node.address]
    script = f'"$@" {redirect}; exit ${{PIPESTATUS[0]}}'
    return subprocess.run(
        ["bash", "-c", script, "bash", *command], capture_output=True, text=True, timeout=60, check=False
    )


@pytest.fixture
def many(node: ServedNode) -> ServedNode:
    """Store more readings than a pipe holds."""
    node.store("s", "m", {number: float(number) for number in range(20_000)})
    return node


@pytest.mark.parametrize(
    "arguments",
    [
        ("query", "s", "m", "-o", "table"),
        *(
            pytest.param(("query", "s", "m", "-o", output), marks=pytest.mark.long)
            for output in ("json", "jsonl", "csv")
        ),
        ("export", "--sensor", "s", "--metric", "m"),
    ],
    ids=" ".join,
)
def test_a_reader_that_closes_the_pipe_early_is_not_an_error(
    many: ServedNode, arguments: tuple[str, ...]
) -> None:
    done = run(many, *arguments, redirect="| head -1")
    assert (done.returncode, done.stderr, len(done.stdout.splitlines())) == (0, "", 1)


def test_a_failure_to_print_is_distinguished_from_a_failed_write(node: ServedNode) -> None:
    done = run(node, "write", "a", "b", "1", redirect=f"> {FULL}")
    assert done.returncode == 1
    assert done.stderr == (
        "raftberry: standard output: No space left on device. The command did its work; only its result could not be "
        "shown.\n"
    )
    assert node.series["a", "b"]


def test_a_list_that_cannot_be_printed_names_standard_output(many: ServedNode) -> None:
    done = run(many, "query", "s", "m", "-o", "csv", redirect=f"> {FULL}")
    assert (done.returncode, done.stderr) == (1, "raftberry: standard output: No space left on device\n")


def test_unreadable_messages_do_not_change_the_exit_status(node: ServedNode) -> None:
    assert run(node, "write", "a", "b", "1", "--time", "2026-01-01", redirect=f"2> {FULL}").returncode == 0


def test_a_question_on_a_closed_standard_input_means_no(node: ServedNode) -> None:
    node.store("s", "m", {0: 1.0})
    done = run(node, "series", "delete", "s", "m", redirect="<&-")
    assert done.returncode == 2
    assert "nobody can answer. Nothing was changed: give --yes." in done.stderr
    assert node.series
