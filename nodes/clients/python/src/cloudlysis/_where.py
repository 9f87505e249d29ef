"""Compiles `where` to a filter.

Whatever is not understood is an error, because a dropped condition would match more rows.
"""

import re
from collections.abc import Iterable, Mapping, Sequence
from datetime import date, datetime, timezone
from decimal import Decimal
from typing import TypedDict

from ._json import literal

Where = Mapping[str, object]
Amount = str | int | Decimal
Time = str | date
Constant = str | int | float | Decimal | date

NAME = r"[A-Za-z_][A-Za-z0-9_]*"
PATH = rf'{NAME}(?:\.{NAME}|\["(?:[^"\\]|\\.)*"\])*'
KEY = re.compile(rf"{PATH}|words\({PATH}(?:, ?{PATH})*\)")
COMPARISONS = {"eq": "==", "ne": "!=", "lt": "<", "lte": "<=", "gt": ">", "gte": ">="}
METHODS = {"starts_with": "startsWith", "ends_with": "endsWith", "contains": "contains", "match": "match"}


class WordSearch(TypedDict):
    match: str


def filter_of(where: Where | None, filter: str | None) -> str | None:
    """The filter for the rows that match both."""
    compiled = "true" if where is None else _compile(where)
    if compiled == "true":
        return filter
    return f"{compiled} && ({filter})" if filter and filter.strip() else compiled


def _compile(where: object) -> str:
    """The result has no `||` outside brackets."""
    if not isinstance(where, Mapping):
        raise _invalid("a condition", "a dict")
    return _all(_condition(key, value) for key, value in where.items())


def _all(parts: Iterable[str]) -> str:
    return " && ".join(parts) or "true"


def _condition(key: str, value: object) -> str:
    if key == "$and":
        return _all(map(_compile, _list(key, value)))
    if key == "$or":
        alternatives = " || ".join(map(_compile, _list(key, value)))
        return f"({alternatives or 'false'})"
    if key == "$not":
        return f"!({_compile(value)})"
    if not KEY.fullmatch(key):
        raise _invalid(repr(key), "the path of a field")

    operators = value if isinstance(value, Mapping) else {"eq": value}
    if not operators:
        raise _invalid(key, "a value, or have an operator")
    return _all(_test(key, operator, operand) for operator, operand in operators.items())


def _test(field: str, operator: str, operand: object) -> str:
    if operator in COMPARISONS:
        return f"{field} {COMPARISONS[operator]} {_constant(field, operand)}"
    if operator in METHODS:
        return f"{field}.{METHODS[operator]}({_constant(field, operand)})"
    if operator == "in":
        items = ",".join(_constant(field, item) for item in _list(f"'in' of {field}", operand))
        return f"{field} in [{items}]"
    if operator == "has":
        return f"{_constant(field, operand)} in {field}"
    if operator == "exists":
        if not isinstance(operand, bool):
            raise _invalid(f"'exists' of {field}", "True or False")
        return f"has({field})" if operand else f"!has({field})"
    raise _invalid(f"{operator!r} of {field}", "an operator")


def _constant(field: str, value: object) -> str:
    if isinstance(value, datetime):
        if value.utcoffset() is None:
            raise _invalid(f"a time for {field}", "in a time zone")
        return literal(_timestamp(value))
    if isinstance(value, date):
        return literal(value.isoformat())
    if value is None or isinstance(value, str | int | float | Decimal):
        return literal(value)
    raise _invalid(f"a value for {field}", "a string, a number, a bool, a time or None")


def _timestamp(time: datetime) -> str:
    """As the platform writes its own times, unless that would drop digits."""
    precision = "microseconds" if time.microsecond % 1000 else "milliseconds"
    return time.astimezone(timezone.utc).isoformat(timespec=precision).replace("+00:00", "Z")


def _list(place: str, value: object) -> Sequence[object]:
    if not isinstance(value, Sequence) or isinstance(value, str | bytes):
        raise _invalid(place, "a list")
    return value


def _invalid(place: str, expected: str) -> TypeError:
    return TypeError(f"where: {place} must be {expected}")
