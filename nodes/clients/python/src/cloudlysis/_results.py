"""What the methods of the client return."""

from dataclasses import dataclass
from typing import Generic, TypeVar

T = TypeVar("T")


@dataclass(frozen=True)
class AcceptedCommand:
    id: str
    version: int
    """The new version of the aggregate."""
    duplicate: bool
    """The same command was accepted before, perhaps in an attempt of this call."""
    position: str | None
    """For `at_least` of a query."""


@dataclass(frozen=True)
class AcceptedSignal:
    id: str
    duplicate: bool


@dataclass(frozen=True)
class Row(Generic[T]):
    id: str
    row: T
    seq: int
    """The sequence of the event that last changed the row."""


@dataclass(frozen=True)
class VersionedRow(Row[T]):
    version: int | None
    """The version of the aggregate, for `if_match`. Only a row with the id of its aggregate has one."""
    stale: bool


@dataclass(frozen=True)
class Page(Generic[T]):
    rows: list[Row[T]]
    next: str | None
    """For `after`; `None` on the last page."""
    as_of: str
    count: int | None
    count_exact: bool | None
    stale: bool
