"""The limits of the search for advice. Its results are in tests/scenarios/import/advice.txt."""

import pytest

from appliance.tools.importer import advice
from appliance.tools.importer.refusal import FileRefused, Remedy
from appliance.tools.importer.table.options import ImportOptions


def search(count):
    """Return the number of dry runs and the advice, if a check has this many remedies and all of them work."""
    runs = []

    def dry_run(options):
        runs.append(options)
        return advice.Outcome(1, 1, (0, 0), 0, assumes_utc=False)

    refusal = FileRefused("refused", *(Remedy(time_column=f"c{number}") for number in range(count)))
    lines = advice.advise(refusal, ImportOptions(), dry_run)
    return len(runs), "\n".join(lines)


@pytest.mark.parametrize("count", [39, 40, 41])
def test_remedies_beyond_the_number_of_dry_runs_are_named_as_not_tried(count):
    runs, text = search(count)
    assert runs == text.count("gives") == min(count, 40)
    assert ("Not tried, because that takes long: --time c40." in text) == (count == 41)


def test_one_dry_run_is_made_however_long_it_takes(monkeypatch):
    monkeypatch.setattr(advice, "CPU_S_MAX", -1)
    runs, text = search(3)
    assert runs == 1
    assert "takes long: --time c1; --time c2." in text
