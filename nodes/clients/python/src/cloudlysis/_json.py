"""JSON as the gateway reads it."""

import json
from collections.abc import Sequence

Scalar = str | int | float | bool | None


def encode(value: object) -> bytes:
    """Raises `TypeError` or `ValueError` if the value is not JSON."""
    return json.dumps(value, ensure_ascii=False, allow_nan=False, separators=(",", ":")).encode()


def without_none(fields: dict[str, object]) -> dict[str, object]:
    return {name: value for name, value in fields.items() if value is not None}


def literal(value: Scalar | Sequence[Scalar]) -> str:
    """Writes a value for a filter: `f"name == {literal(name)}"`."""
    return encode(value).decode()
