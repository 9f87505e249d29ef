"""The client for Cloudlysis: commands, signals, queries, live queries and workers."""

from ._client import Client
from ._errors import (
    CloudlysisError,
    FieldError,
    JobCancelledError,
    LeaseLostError,
    OutcomeUnknownError,
    PermanentError,
    ProblemError,
    TransportError,
)
from ._json import literal
from ._lease import Job
from ._options import CommandOptions, LiveOptions, PageOptions, RowOptions, RowsOptions, SignalOptions, WorkOptions
from ._results import AcceptedCommand, AcceptedSignal, Page, Row, VersionedRow

__all__ = [
    "AcceptedCommand",
    "AcceptedSignal",
    "Client",
    "CloudlysisError",
    "CommandOptions",
    "FieldError",
    "Job",
    "JobCancelledError",
    "LeaseLostError",
    "LiveOptions",
    "OutcomeUnknownError",
    "Page",
    "PageOptions",
    "PermanentError",
    "ProblemError",
    "Row",
    "RowOptions",
    "RowsOptions",
    "SignalOptions",
    "TransportError",
    "VersionedRow",
    "WorkOptions",
    "literal",
]
