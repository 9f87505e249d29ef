"""JSON as the gateway reads it."""

import json
from collections.abc import Sequence
from decimal import Decimal

Scalar = str | int | float | Decimal | bool | None


def encode(value: object) -> bytes:
    """Raises `TypeError` or `ValueError` if the value is not JSON. A `Decimal` becomes a string with all its digits."""
    text = json.dumps(value, ensure_ascii=False, allow_nan=False, separators=(",", ":"), default=_decimal)
    _check_keys(value)
    # Half of a surrogate pair has no UTF-8, but JSON has an escape for it.
    return text.encode(errors="backslashreplace")


def _decimal(value: object) -> str:
    if not isinstance(value, Decimal):
        raise TypeError(f"JSON has no {type(value).__name__}")
    if not value.is_finite():
        raise ValueError(f"JSON has no number {value}")
    return f"{value:f}"


def _check_keys(value: object) -> None:
    """JSON has only strings as keys, so `1` and `"1"` would be one field."""
    if isinstance(value, dict):
        for key, field in value.items():
            if not isinstance(key, str) and json.dumps(key) in value:
                raise ValueError(f"the keys {key!r} and {json.dumps(key)!r} are the same in JSON")
            _check_keys(field)
    elif isinstance(value, list | tuple):
        for item in value:
            _check_keys(item)


def without_none(fields: dict[str, object]) -> dict[str, object]:
    return {name: value for name, value in fields.items() if value is not None}


def literal(value: Scalar | Sequence[Scalar]) -> str:
    """Writes a value for a filter: `f"name == {literal(name)}"`."""
    return encode(value).decode()
