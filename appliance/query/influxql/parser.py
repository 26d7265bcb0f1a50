"""The parser of InfluxQL: from a query's text to its statements."""

from __future__ import annotations

from typing import Final

from appliance.query.influxql.conditions import Where
from appliance.query.influxql.lexer import Kind, Tokens
from appliance.query.influxql.names import NAME_SYNTAX, take_count, take_measurement, take_name
from appliance.query.influxql.select_parser import parse_select
from appliance.query.influxql.statements import (
    CreateDatabase,
    KeyChoice,
    Pattern,
    Show,
    ShowDatabases,
    ShowFieldKeys,
    ShowMeasurements,
    ShowRetentionPolicies,
    ShowTagKeys,
    ShowTagValues,
    Statement,
)

_SHOWN: Final = "DATABASES, RETENTION POLICIES, MEASUREMENTS, FIELD KEYS, TAG KEYS or TAG VALUES"


def parse_query(query: str, now_ns: int) -> list[Statement]:
    """Return the statements of a query, at least one. StatementError says what is not understood."""
    tokens = Tokens(query)
    statements: list[Statement] = []
    while True:
        while tokens.take_sign(";"):
            pass
        if statements and tokens.next.kind is Kind.END:
            return statements
        statements.append(_statement(tokens, now_ns))
        if tokens.next.kind is not Kind.END and not tokens.take_sign(";"):
            raise tokens.refusal(
                "the statement's end. Its parts come in this order: "
                "FROM, WHERE, GROUP BY, fill, ORDER BY time, LIMIT, SLIMIT, tz"
            )


def _statement(tokens: Tokens, now_ns: int) -> Statement:
    """Return the statement that begins here."""
    if tokens.take_word("SELECT"):
        return parse_select(tokens, now_ns)
    if tokens.take_word("SHOW"):
        return _show(tokens, now_ns)
    if tokens.take_word("CREATE"):
        if not tokens.take_word("DATABASE"):
            raise tokens.refusal("DATABASE")
        take_name(tokens, f"a database's {NAME_SYNTAX}")
        while tokens.next.kind is not Kind.END and tokens.next.text != ";":
            tokens.take()
        return CreateDatabase()
    raise tokens.refusal("SELECT, SHOW or CREATE DATABASE")


def _show(tokens: Tokens, now_ns: int) -> Show:
    """Parse the rest of a SHOW statement. Bounds on time are accepted and ignored."""
    if tokens.take_word("DATABASES"):
        return ShowDatabases()
    if tokens.take_word("RETENTION") and tokens.take_word("POLICIES"):
        _skip_database(tokens)
        return ShowRetentionPolicies()
    if tokens.take_word("MEASUREMENTS"):
        _skip_database(tokens)
        wanted = _with_measurement(tokens)
        return ShowMeasurements(wanted, Where(tokens, now_ns).condition, take_count(tokens, "LIMIT"))
    if tokens.take_word("FIELD") and tokens.take_word("KEYS"):
        return ShowFieldKeys(_source(tokens), take_count(tokens, "LIMIT"))
    if tokens.take_word("TAG"):
        if tokens.take_word("KEYS"):
            source = _source(tokens)
            return ShowTagKeys(source, Where(tokens, now_ns).condition, take_count(tokens, "LIMIT"))
        if tokens.take_word("VALUES"):
            source = _source(tokens)
            key = _with_key(tokens)
            return ShowTagValues(key, source, Where(tokens, now_ns).condition, take_count(tokens, "LIMIT"))
    raise tokens.refusal(f"SHOW with {_SHOWN}")


def _skip_database(tokens: Tokens) -> None:
    """Skip ON and a database's name: each database holds the same series."""
    if tokens.take_word("ON"):
        take_name(tokens, f"a database's {NAME_SYNTAX}")


def _source(tokens: Tokens) -> str | Pattern | None:
    """Return the measurement after FROM, if there is one."""
    _skip_database(tokens)
    return take_measurement(tokens) if tokens.take_word("FROM") else None


def _with_measurement(tokens: Tokens) -> str | Pattern | None:
    """Return the measurement after WITH MEASUREMENT, if there is one."""
    if not tokens.take_word("WITH"):
        return None
    if not tokens.take_word("MEASUREMENT"):
        raise tokens.refusal("MEASUREMENT")
    if tokens.take_sign("="):
        return take_name(tokens, f"a measurement's {NAME_SYNTAX}")
    pattern = tokens.take_pattern() if tokens.take_sign("=~") else None
    if pattern is None:
        raise tokens.refusal("= with a name, or =~ with a regular expression between slashes")
    return pattern


def _with_key(tokens: Tokens) -> KeyChoice:
    """Return the tags after WITH KEY."""
    understood = f"a tag's {NAME_SYNTAX}"
    if not (tokens.take_word("WITH") and tokens.take_word("KEY")):
        raise tokens.refusal("WITH KEY, which TAG VALUES needs")
    if tokens.take_sign("="):
        return KeyChoice("=", (take_name(tokens, understood),))
    if tokens.take_sign("!=") or tokens.take_sign("<>"):
        return KeyChoice("!=", (take_name(tokens, understood),))
    if tokens.take_word("IN") and tokens.take_sign("("):
        keys = [take_name(tokens, understood)]
        while tokens.take_sign(","):
            keys.append(take_name(tokens, understood))
        if not tokens.take_sign(")"):
            raise tokens.refusal("a comma or )")
        return KeyChoice("=", tuple(keys))
    is_negated = tokens.take_sign("!~")
    pattern = tokens.take_pattern() if is_negated or tokens.take_sign("=~") else None
    if pattern is None:
        raise tokens.refusal("= != =~ !~ or IN (…) with tags")
    return KeyChoice("!~" if is_negated else "=~", pattern)
