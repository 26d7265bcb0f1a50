"""Plays one scenario from the first step to the restart."""

import logging

from tests.scenarios.runner.machine import machine_in_memory
from tests.scenarios.runner.restart import changes_at_restart
from tests.scenarios.runner.steps import Steps


class _Tracebacks(logging.Handler):
    """Collects the bugs that the node has only logged, as at the top of a call or a task."""

    def __init__(self):
        super().__init__(logging.ERROR)
        self.texts = []

    def emit(self, record):
        if record.exc_info or record.getMessage().startswith("event loop:"):
            self.texts.append(self.format(record))


def play(steps):
    """Return the output of each step, and the faults that no expected output can excuse."""
    tracebacks = _Tracebacks()
    logging.root.addHandler(tracebacks)
    try:
        with machine_in_memory() as machine:
            player = Steps(machine)
            outputs = [_take(player, step) for step in steps]
            player.disconnect_all()
            changes = changes_at_restart(machine)
    finally:
        logging.root.removeHandler(tracebacks)
    return outputs, changes + tracebacks.texts


def _take(player, step):
    try:
        return player.take(step)
    except Exception as error:
        error.add_note(str(step))
        raise
