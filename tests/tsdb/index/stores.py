"""A store of series with written tags."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial

from appliance.influxql.matching import match_of
from appliance.node.budget import Budget
from appliance.tsdb.index.search import Search
from appliance.tsdb.selector import Pattern, Selector, TagCondition
from tests.state.fakes import Cluster
from tests.tsdb.index.lines import write_lines


class Store(Cluster):
    def __init__(self, *lines: str, has_origins: bool = True) -> None:
        super().__init__()
        if lines:
            self.write(*lines, has_origins=has_origins)

    def write(self, *lines: str, has_origins: bool = True) -> None:
        assert self.apply(write_lines(self.state, *lines, has_origins=has_origins)).results[0].error is None

    def search(self, is_visible: Callable[[str, str], bool] | None = None) -> Search:
        while not self.state.tag_index.catch_up():
            pass
        return Search(
            self.state.tag_index.view(), is_visible, partial(match_of, budget=Budget()), lambda: None
        )

    def find(self, *arguments: object, **options: object) -> list[str]:
        """Return the names of the series that a selector finds."""
        found = self.search().plan(Selector(*arguments, **options)).sources()
        return [f"{source.sensor}/{source.metric}" for source in found]

    def tags(self, measurement: str) -> list[dict[str, str]]:
        return [source.tags for source in self.search().plan(Selector(measurement)).sources()]


def tag(key: str, value: str, operator: str = "=") -> TagCondition:
    return TagCondition(key, operator, Pattern(value) if "~" in operator else value)
