"""The keyword arguments of the methods of the client. The signatures in generated files refer to them."""

import sys
from collections.abc import Sequence
from threading import Event
from typing import TYPE_CHECKING, Any, Generic, Literal, TypeVar

if sys.version_info >= (3, 11):
    from typing import TypedDict
else:
    from typing_extensions import TypedDict

# What a view allows. `typing` has defaults only from Python 3.13 on.
if TYPE_CHECKING:
    import typing_extensions

    Field = typing_extensions.TypeVar("Field", default=Any)
    Include = typing_extensions.TypeVar("Include", default=Any)
    Condition = typing_extensions.TypeVar("Condition", default=Any)
    Sort = typing_extensions.TypeVar("Sort", default=Any)
    Key = typing_extensions.TypeVar("Key", default=Any)
    Total = typing_extensions.TypeVar("Total", default=Any)
else:
    Field = TypeVar("Field")
    Include = TypeVar("Include")
    Condition = TypeVar("Condition")
    Sort = TypeVar("Sort")
    Key = TypeVar("Key")
    Total = TypeVar("Total")


class SignalOptions(TypedDict, total=False):
    id: str | None
    correlation_id: str | None
    timeout: float | None


class CommandOptions(SignalOptions, total=False):
    if_match: int | Literal["*"] | None
    if_none_match: Literal["*"] | None


class CommandAndWaitOptions(CommandOptions, total=False):
    wait: float | None


class ResultOptions(TypedDict, total=False):
    wait: float | None
    timeout: float | None


class _QueryOptions(TypedDict, total=False):
    at_least: str | Literal[False] | None
    wait: float | None
    stale: bool
    complete: bool | None
    timeout: float | None


class RowOptions(_QueryOptions, Generic[Field, Include], total=False):
    fields: Sequence[Field] | str | None
    include: Sequence[Include] | None


class ExportOptions(RowOptions[Field, Include], Generic[Field, Include, Condition, Sort], total=False):
    where: Condition | None
    filter: str | None
    sort: Sequence[Sort] | str | None
    limit: int | None


class RowsOptions(ExportOptions[Field, Include, Condition, Sort], total=False):
    after: str | None


class PageOptions(RowsOptions[Field, Include, Condition, Sort], total=False):
    count: int | bool | None


class TotalsOptions(_QueryOptions, Generic[Condition, Key, Total, Sort], total=False):
    where: Condition | None
    filter: str | None
    group: Sequence[Key] | None
    totals: Sequence[Total] | None
    time_zone: str | None
    sort: Sequence[Sort] | None
    limit: int | None


class LiveOptions(TypedDict, Generic[Field, Condition], total=False):
    where: Condition | None
    filter: str | None
    fields: Sequence[Field] | str | None
    at_least: str | Literal[False] | None
    stop: Event | None


class WorkOptions(TypedDict, total=False):
    concurrency: int
    name: str | None
    stop: Event | None


class _Roles(TypedDict):
    roles: list[str]


class ActAs(_Roles, total=False):
    """`user` is an id, or the whole name of a caller, such as `staff:anna` or `key:ci`."""

    user: str
    claims: dict[str, Any]
