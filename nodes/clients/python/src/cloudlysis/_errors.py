"""The errors of the client."""

from collections.abc import Mapping
from typing import Any, TypedDict


class FieldError(TypedDict):
    field: str
    message: str


class CloudlysisError(Exception):
    """The base of all errors of this package."""


class ProblemError(CloudlysisError):
    """The response was an error. A command or a signal that raises this was not carried out."""

    def __init__(self, problem: Mapping[str, Any]) -> None:
        super().__init__(problem)
        self.status: int = problem["status"]
        self.code: str = problem["code"]
        """The code of the problem or the refusal. Without a problem document, it is a code such as `http_502`."""
        self.detail: str = problem.get("detail", "")
        self.retryable: bool = problem["retryable"]
        self.retry_after: float = problem.get("retry_after_ms", 0) / 1000
        """In seconds."""
        self.errors: list[FieldError] = problem.get("errors", [])
        """The wrong fields of the payload."""
        self.version: int | None = problem.get("version")
        """The current version of the aggregate, after `precondition_failed`."""

    def __str__(self) -> str:
        return f"{self.status} {self.code}: {self.detail}"


class TransportError(CloudlysisError):
    """No complete response arrived."""


class OutcomeUnknownError(CloudlysisError):
    """A command or a signal may have been carried out. Send it again with this `id` to learn the outcome."""

    def __init__(self, id: str) -> None:
        super().__init__(id)
        self.id = id

    def __str__(self) -> str:
        return f"the outcome is unknown; send the request again with the id {self.id}"


class JobCancelledError(CloudlysisError):
    """The saga no longer needs the job."""


class LeaseLostError(CloudlysisError):
    """The lease is over, and another worker may have the job."""


class PermanentError(CloudlysisError):
    """A handler raises this to fail its job without another attempt. `details` is any JSON, for the saga."""

    # A subclass may have a constructor of its own.
    details: object = None

    def __init__(self, message: str, *, details: object = None) -> None:
        super().__init__(message)
        self.details = details
