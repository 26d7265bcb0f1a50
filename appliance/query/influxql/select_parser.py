"""Parses SELECT statements."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Final, get_args

from appliance.query.functions import Aggregate, Arithmetic, Calculation, Fill, Transform
from appliance.query.influxql.conditions import Where
from appliance.query.influxql.lexer import Kind, StatementError, Tokens, duration_ns, number
from appliance.query.influxql.names import NAME_SYNTAX, take_count, take_measurement, take_name
from appliance.query.influxql.statements import Item, Select
from appliance.times.calendar_windows import find_zone

_AGGREGATES: Final[dict[str, Aggregate]] = {name: name for name in get_args(Aggregate)}
_TRANSFORMS: Final[dict[str, Transform]] = {name: name for name in get_args(Transform)}
_ARITHMETIC: Final[dict[str, Arithmetic]] = {sign: sign for sign in get_args(Arithmetic)}
_FILLS: Final[dict[str, Fill]] = {"none": "none", "null": "null", "previous": "previous", "linear": "linear"}

_FIELD: Final = f"a field's {NAME_SYNTAX}"
_ITEM: Final = f"{_FIELD}; or {' '.join(_AGGREGATES)} of one, inside at most one of {' '.join(_TRANSFORMS)}"


@dataclass(slots=True)
class _Groups:
    """The parts of GROUP BY."""

    window_ns: int | None = None
    tags: list[str] = field(default_factory=list)
    has_every_tag: bool = False


def parse_select(tokens: Tokens, now_ns: int) -> Select:
    """Parse the rest of a statement after the word SELECT."""
    items = [_item(tokens)]
    while tokens.take_sign(","):
        items.append(_item(tokens))
    if not tokens.take_word("FROM"):
        raise tokens.refusal("+ - * or / with a number, AS, a comma or FROM")
    measurement = take_measurement(tokens)
    where = Where(tokens, now_ns)
    groups = _groups(tokens)
    fill = _fill(tokens)
    newest_first = _newest_first(tokens)
    row_limit = take_count(tokens, "LIMIT")
    series_limit = take_count(tokens, "SLIMIT")
    timezone = _timezone(tokens)
    try:
        zone = find_zone(timezone)
    except ValueError as error:
        raise StatementError(str(error)) from error
    start_ns, end_ns = where.time_range_ns(zone)
    _check(items, groups)
    return Select(
        items=tuple(items),
        measurement=measurement,
        condition=where.condition,
        start_ns=start_ns,
        end_ns=end_ns,
        window_ns=groups.window_ns,
        group_tags=tuple(dict.fromkeys(groups.tags)),
        groups_by_every_tag=groups.has_every_tag,
        fill=fill,
        newest_first=newest_first,
        row_limit=row_limit,
        series_limit=series_limit,
        timezone=zone.key,
    )


def _check(items: list[Item], groups: _Groups) -> None:
    """Refuse meaningless statements, as InfluxDB does."""
    aggregated = [item.aggregate is not None for item in items]
    if any(aggregated) and not all(aggregated):
        raise StatementError("SELECT mixes a field with an aggregate such as mean: take one or the other")
    if groups.window_ns is not None and not all(aggregated):
        raise StatementError("GROUP BY time needs an aggregate such as mean around each field")
    if not any(aggregated) and len({item.transform is None for item in items}) > 1:
        raise StatementError("SELECT mixes a field with changes of one: take one or the other")
    for item in items:
        if item.aggregate and item.transform and groups.window_ns is None:
            raise StatementError(f"{item.transform} of {item.aggregate} needs GROUP BY time")


def _item(tokens: Tokens) -> Item:
    """Return one column."""
    transform = None
    unit_ns = None
    first = tokens.next
    if first.kind is Kind.WORD and first.text.lower() in _TRANSFORMS:
        transform = _TRANSFORMS[tokens.take().text.lower()]
        if not tokens.take_sign("("):
            raise tokens.refusal(f"( after {transform}; as a field's name it needs double quotes")
    name, aggregate = _aggregated_field(tokens, is_inside=transform is not None)
    if transform is not None:
        if transform.endswith("derivative") and tokens.take_sign(","):
            unit_ns = _positive_duration_ns(tokens)
        _close(tokens)
    calculations = _calculations(tokens)
    alias = take_name(tokens, f"a {NAME_SYNTAX}") if tokens.take_word("AS") else None
    return Item(name, aggregate, transform, unit_ns, calculations, alias or None)


def _aggregated_field(tokens: Tokens, *, is_inside: bool) -> tuple[str, Aggregate | None]:
    """Return a field and the aggregate around it, if there is one."""
    understood = f"{_FIELD}, or {' '.join(_AGGREGATES)} of one" if is_inside else _ITEM
    first = tokens.next
    name = take_name(tokens, understood, "field")
    if first.kind is Kind.WORD and tokens.take_sign("("):
        aggregate = _AGGREGATES.get(name.lower())
        if aggregate is None:
            raise tokens.refusal(understood, first)
        name = take_name(tokens, _FIELD, "field")
        _close(tokens)
        return name, aggregate
    if name.lower() == "time":
        raise tokens.refusal("a field, as time is the first column of every answer", first)
    return name, None


def _calculations(tokens: Tokens) -> tuple[Calculation, ...]:
    """Return the arithmetic after a column, in the order in which it is done."""
    calculations: list[Calculation] = []
    while tokens.next.kind is Kind.SIGN and tokens.next.text in _ARITHMETIC:
        operator = _ARITHMETIC[tokens.next.text]
        if operator in {"*", "/"} and calculations and calculations[-1].operator in {"+", "-"}:
            raise tokens.refusal("* and / before + and -")
        tokens.take()
        calculations.append(Calculation(operator, _signed_number(tokens)))
    return tuple(calculations)


def _groups(tokens: Tokens) -> _Groups:
    """Parse the GROUP BY clause."""
    groups = _Groups()
    if not tokens.take_word("GROUP"):
        return groups
    _expect_word(tokens, "BY")
    while True:
        first = tokens.next
        if tokens.take_sign("*"):
            groups.has_every_tag = True
        else:
            name = take_name(tokens, f"time(10m), * or a tag's {NAME_SYNTAX}", "tag")
            if first.kind is Kind.WORD and tokens.take_sign("("):
                if name.lower() != "time" or groups.window_ns is not None:
                    raise tokens.refusal("time(10m), once, and tags", first)
                groups.window_ns = _positive_duration_ns(tokens)
                _close(tokens)
            else:
                groups.tags.append(name)
        if not tokens.take_sign(","):
            return groups


def _fill(tokens: Tokens) -> Fill | int | float:
    """Parse fill(), which gives the value of windows without readings."""
    if not tokens.take_word("FILL"):
        return "null"
    if not tokens.take_sign("("):
        raise tokens.refusal("( after fill")
    fill: Fill | int | float | None
    if tokens.next.kind is Kind.WORD:
        fill = _FILLS.get(tokens.next.text.lower())
        if fill is None:
            raise tokens.refusal(f"{' '.join(_FILLS)} or a number")
        tokens.take()
    else:
        fill = _signed_number(tokens)
    _close(tokens)
    return fill


def _newest_first(tokens: Tokens) -> bool:
    """Return whether ORDER BY asks for the newest rows first."""
    if not tokens.take_word("ORDER"):
        return False
    _expect_word(tokens, "BY")
    _expect_word(tokens, "TIME")
    return not tokens.take_word("ASC") and tokens.take_word("DESC")


def _timezone(tokens: Tokens) -> str:
    """Return the time zone's name in tz('Europe/Rome')."""
    if not tokens.take_word("TZ"):
        return "UTC"
    if not tokens.take_sign("(") or tokens.next.kind is not Kind.TEXT:
        raise tokens.refusal("a time zone as in tz('Europe/Rome')")
    name = tokens.take().text
    _close(tokens)
    return name


def _positive_duration_ns(tokens: Tokens) -> int:
    """Return a duration of a nanosecond or more."""
    first = tokens.next
    length_ns = duration_ns(tokens.take().text) if first.kind is Kind.DURATION else 0
    if length_ns == 0:
        raise tokens.refusal("a duration such as 10m", first)
    return length_ns


def _signed_number(tokens: Tokens) -> int | float:
    """Return a number, with or without a minus."""
    sign = -1 if tokens.take_sign("-") else 1
    if tokens.next.kind is not Kind.NUMBER:
        raise tokens.refusal("a number")
    return sign * number(tokens.take().text)


def _expect_word(tokens: Tokens, word: str) -> None:
    if not tokens.take_word(word):
        raise tokens.refusal(word)


def _close(tokens: Tokens) -> None:
    if not tokens.take_sign(")"):
        raise tokens.refusal(")")
