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
from ._options import (
    CommandAndWaitOptions,
    CommandOptions,
    ExportOptions,
    LiveOptions,
    PageOptions,
    ResultOptions,
    RowOptions,
    RowsOptions,
    SignalOptions,
    WorkOptions,
)
from ._results import AcceptedCommand, AcceptedSignal, AwaitedCommand, Page, Row, SagaResult, SagaStatus, VersionedRow

__all__ = [
    "AcceptedCommand",
    "AcceptedSignal",
    "AwaitedCommand",
    "Client",
    "CloudlysisError",
    "CommandAndWaitOptions",
    "CommandOptions",
    "ExportOptions",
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
    "ResultOptions",
    "Row",
    "RowOptions",
    "RowsOptions",
    "SagaResult",
    "SagaStatus",
    "SignalOptions",
    "TransportError",
    "VersionedRow",
    "WorkOptions",
    "literal",
]
