"""Describes series, by merging the layers of the current state. Loop thread only."""

from __future__ import annotations

from collections.abc import Hashable
from functools import partial
from typing import Final

from appliance.devices.description import Description, Layer
from appliance.devices.facts import SeriesFacts
from appliance.devices.merge import merged, of_roll_up, series_layer
from appliance.names.buckets import prefix_in
from appliance.names.roll_ups import rolled_from
from appliance.state import StateMachine
from appliance.state.descriptions.layer import EMPTY
from appliance.times.nanoseconds import SECOND_NS

SLICE_SERIES: Final = 100
"""The series that are described in one step by the node's core, which counts work and does not time it."""

TEXTS_READ_EVERY_NS: Final = 300 * SECOND_NS
"""The time after which `version` changes while entries are applied. A text such as `friendly_name` may have changed."""


class Descriptions:
    """A view of one state. It holds nothing, so make one where it is needed: `Descriptions(node.state)`."""

    def __init__(self, state: StateMachine) -> None:
        self._state = state

    @property
    def edited_version(self) -> Hashable:
        """A value that changes when the owner changes a description."""
        return self._state.descriptions.edited_version

    @property
    def version(self) -> Hashable:
        """A value that changes when any description may have changed, or a series was created or deleted."""
        state = self._state
        return (
            state.descriptions.version,
            state.series_version,
            state.elapsed_ns // TEXTS_READ_EVERY_NS,
            tuple(state.settings.separated.values()),
        )

    def describe(self, sensor: str, metric: str, *, without_owner: bool = False) -> Description:
        """Return the device, display name, unit and kind of a series, which need not exist.

        without_owner: ignore the owner's edits, which shows what a reset would leave.
        """
        source = rolled_from(metric)[0]
        roll_up = None if source == metric else self._state.find_series(sensor, metric)
        roll_up_unit = roll_up.unit if roll_up else ""
        facts = self._facts(sensor, source)
        description = merged(self._state.descriptions, facts, without_owner=without_owner)
        return description if source == metric else of_roll_up(description, metric, roll_up_unit)

    def number_of(self, sensor: str, metric: str, word: str, *, usual: float) -> float:
        """Return the number that stands for the state `word` in a series, or `usual` if none does.

        The owner's words come first, since they may be swapped. Then the automatic ones, since they may be translated.
        """
        both = (self.describe(sensor, metric, without_owner=flag).all_words for flag in (False, True))
        return next(
            (number for words in both for number, each in words.items() if each.casefold() == word), usual
        )

    def layer(self, sensor: str, metric: str) -> Layer:
        """Return the merged layers of a series, without the name, room and hiding that are set for its whole device."""
        return series_layer(self._state.descriptions, self._facts(sensor, metric))

    def _facts(self, sensor: str, metric: str) -> SeriesFacts:
        find = self._state.find_series

        def text_at(*names: str) -> str | None:
            text = find(*names, is_text=True)
            return text.last_text if text else None

        def has_metric(other: str) -> bool:
            return (find(sensor, other) or find(sensor, other, is_text=True)) is not None

        numbers = find(sensor, metric)
        text = None if numbers and numbers.value_type else find(sensor, metric, is_text=True)
        series = text or numbers
        unit = numbers.unit if numbers else ""
        if not unit and not text and (numbers is None or numbers.is_emptied):
            unit = self._state.unit_of_roll_ups(sensor, metric)
        return SeriesFacts(
            sensor,
            metric,
            unit=unit,
            prefix=prefix_in(self._state.settings.separated, sensor),
            origins=series.origins if series else (),
            is_text=text is not None,
            value=numbers.last_value if numbers and numbers.value_type else None,
            is_device=self._state.descriptions.discovery.device_name(sensor) is not None,
            is_owned_device=self._state.descriptions.owner.of_device(sensor) is not EMPTY,
            owned_fields=self._state.descriptions.owner.of_device,
            text_of=partial(text_at, sensor),
            text_at=text_at,
            has_metric=has_metric,
            has_series=lambda *names: find(*names) is not None,
        )
