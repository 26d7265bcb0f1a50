"""Plays one scenario from the first step to the restart."""

import logging
import re
import traceback
from pathlib import Path

from appliance.util import units
from tests.scenarios.runner.machine import machine_in_memory
from tests.scenarios.runner.restart import changes_at_restart
from tests.scenarios.runner.script import StepError
from tests.scenarios.runner.steps import Steps

_README = Path(__file__).parents[1] / "README.md"


class _Tracebacks(logging.Handler):
    """Collects the bugs that the node has only logged, as at the top of a call or a task."""

    def __init__(self):
        super().__init__(logging.ERROR)
        self.texts = []

    def emit(self, record):
        if record.exc_info or record.getMessage().startswith("event loop:"):
            self.texts.append(self.format(record))


def play(steps, *, restarts=True):
    """Return the output of each step, and the faults that no expected output can excuse."""
    tracebacks = _Tracebacks()
    logging.root.addHandler(tracebacks)
    try:
        with machine_in_memory() as machine:
            player = Steps(machine)
            outputs = [_take(player, step) for step in steps]
            outputs[-1] += player.finish()
            changes = changes_at_restart(machine) if restarts else []
    finally:
        logging.root.removeHandler(tracebacks)
    return outputs, changes + tracebacks.texts


def _take(player, step):
    try:
        return player.take(step)
    except Exception as error:
        frames = traceback.extract_tb(error.__traceback__)
        ours = [frame for frame in frames if "/appliance/" in frame.filename]
        # A fault of the node needs its traceback. A mistake in the step needs none.
        is_of_node = ours and ours[-1].filename != units.__file__
        details = "".join(traceback.format_list(ours)) if is_of_node else _usage_of(step.verb)
        raise StepError(f"{step}\n{type(error).__name__}: {error}\n{details}") from error


def _usage_of(verb):
    rows = re.findall(rf"(?m)^\| (?:`[^|]*, )?`{re.escape(verb)}[ `].*\n", _README.read_text("utf-8"))
    return f"{''.join(rows)}See tests/scenarios/README.md#steps."
