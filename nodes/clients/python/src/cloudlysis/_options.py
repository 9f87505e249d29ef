"""The keyword arguments of the methods of the client. The signatures in generated files refer to them."""

from collections.abc import Sequence
from threading import Event
from typing import Literal, TypedDict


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


class RowOptions(TypedDict, total=False):
    fields: Sequence[str] | None
    at_least: str | Literal[False] | None
    wait: float | None
    stale: bool
    timeout: float | None


class ExportOptions(RowOptions, total=False):
    filter: str | None
    sort: str | None
    limit: int | None


class RowsOptions(ExportOptions, total=False):
    after: str | None


class PageOptions(RowsOptions, total=False):
    count: int | bool | None


class LiveOptions(TypedDict, total=False):
    filter: str | None
    fields: Sequence[str] | None
    at_least: str | Literal[False] | None
    stop: Event | None


class WorkOptions(TypedDict, total=False):
    concurrency: int
    name: str | None
    stop: Event | None
