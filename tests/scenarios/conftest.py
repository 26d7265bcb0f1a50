"""Makes a test of each scenario in the text files below this folder."""

from pathlib import Path

import pytest

from tests.scenarios.runner.playing import play
from tests.scenarios.runner.script import StepError, differences, parse, rewrite
from tests.scenarios.runner.steps import VERBS

_WITHOUT_RESTART = ("export/*", "import/*", "influxql/*", "views/*")
"""These read readings or parse files. What they store, others store too, and a restart is a third of their cost."""

_WITH_OWN_RECORDS = (
    "import/filled_gaps.txt", "import/origins.txt", "import/roll_ups.txt", "influxql/databases.txt",
    "influxql/twins.txt", "views/views_and_prices.txt",
)  # fmt: skip
assert all((Path(__file__).parent / name).exists() for name in _WITH_OWN_RECORDS), (
    "a renamed file must keep its restart"
)


def _restarts(path):
    return any(map(path.match, _WITH_OWN_RECORDS)) or not any(map(path.match, _WITHOUT_RESTART))


def pytest_collect_file(parent, file_path):
    # A file with a wrong suffix must not be left out silently.
    is_scenario = file_path.suffix not in (".py", ".md") and not file_path.name.startswith(".")
    return ScenarioFile.from_parent(parent, path=file_path) if is_scenario else None


class ScenarioFile(pytest.File):
    def collect(self):
        try:
            scenarios = parse(self.path.read_text("utf-8-sig"))
        except ValueError as error:
            raise self.CollectError(f"{self.path}: {error}") from error
        common = scenarios.pop("")
        for name, steps in scenarios.items():
            scenario = Scenario.from_parent(self, name=name, steps=common + steps)
            if name.endswith("(slow)"):
                scenario.add_marker(pytest.mark.slow)
            yield scenario


class Scenario(pytest.Item):
    def __init__(self, *, steps, **options):
        super().__init__(**options)
        self._steps = steps

    def reportinfo(self):
        return self.path, self._steps[-1].line_number - 1, self.name

    def runtest(self):
        try:
            outputs, faults = play(self._steps, restarts=_restarts(self.path))
            if self.config.getoption("rewrite"):
                rewrite(self.path, self.name, outputs, VERBS)
            else:
                faults = [*differences(self._steps, outputs), *faults]
        except StepError as error:
            faults = [str(error)]
        if faults:
            pytest.fail("\n".join([str(self.path), *faults]), pytrace=False)
