"""One job and its lease: the heartbeats, and the report of the outcome.

A lease can outlast an outage of the nodes. So only `lease_lost` or the timeout of the job ends it here.
"""

import logging
import time
from collections.abc import Mapping
from dataclasses import dataclass, field
from threading import Event
from typing import Any, Generic, TypeVar

from ._errors import CloudlysisError, JobCancelledError, LeaseLostError, PermanentError, ProblemError
from ._json import encode
from ._transport import Request, Transport, is_temporary, retry_after, segment

ERROR_BYTES_MAX = 4096
REPORT_PAUSE = 1.0
# With these statuses, the gateway refuses the content of a report.
REFUSED_STATUSES = (400, 413, 422)

Payload = TypeVar("Payload", covariant=True)

log = logging.getLogger("cloudlysis")


@dataclass(frozen=True)
class Job(Generic[Payload]):
    id: str
    tenant: str
    attempt: int
    """The first attempt is 1."""
    idempotency_key: str
    """The same in all attempts. Pass it to the services that the handler calls."""
    correlation_id: str
    """Pass it to the commands that the handler sends."""
    payload: Payload
    progress: Any
    """The last progress of an earlier attempt, or `None`."""
    interrupted: Event
    """Is set when the job is cancelled, or its lease is lost."""
    _lease: "Lease" = field(repr=False)

    def report(self, progress: object) -> None:
        """Stores progress for later attempts, if the gateway can be reached. Then calls `raise_if_interrupted`."""
        self._lease.report(progress)
        self.raise_if_interrupted()

    def raise_if_interrupted(self) -> None:
        """Raises `LeaseLostError` or `JobCancelledError` if the job must stop."""
        if self._lease.is_lost:
            raise LeaseLostError("the lease of the job is over")
        if self.interrupted.is_set():
            raise JobCancelledError("the job was cancelled")


class InvalidReportError(CloudlysisError):
    """The outcome of a job is not JSON, or the gateway has refused it."""


class Lease:
    def __init__(self, transport: Transport, taken: Mapping[str, Any], stopping: Event) -> None:
        """`taken` is the response to `take`. `stopping` is set when the worker stops."""
        self.is_lost = False
        self._transport = transport
        self._taken = taken
        self._stopping = stopping
        self._interval: float = taken["heartbeat_ms"] / 1000 / 3
        self._ends_at: float = time.monotonic() + taken["timeout_ms"] / 1000
        self.job: Job[Any] = Job(
            id=taken["id"],
            tenant=taken["tenant_id"],
            attempt=taken["attempt"],
            idempotency_key=taken["idempotency_key"],
            correlation_id=taken["correlation_id"],
            payload=taken["payload"],
            progress=taken["progress"],
            interrupted=Event(),
            _lease=self,
        )

    def keep_alive(self, finished: Event) -> None:
        """Sends heartbeats until `finished` is set, or the lease is lost."""
        sent_at = time.monotonic()

        while not self.is_lost and not finished.wait(sent_at + self._interval - time.monotonic()):
            sent_at = time.monotonic()
            try:
                self._heartbeat({})
            except CloudlysisError as error:
                log.warning("a heartbeat of the job %s failed: %s", self.job.id, error)

    def report(self, progress: object) -> None:
        if self.is_lost:
            return

        try:
            self._heartbeat({"progress": progress})
        except CloudlysisError as error:
            # Lost progress costs less than a failed attempt.
            if not is_temporary(error):
                raise

    def complete(self, result: object) -> None:
        self._finish("complete", {"result": result})

    def fail(self, error: BaseException) -> None:
        if not isinstance(error, PermanentError):
            self._finish("fail", {"error": _shorten(f"{type(error).__name__}: {_describe(error)}"), "retry": True})
            return

        failure = {"error": _shorten(_describe(error)), "retry": False}
        details = {} if error.details is None else {"details": error.details}
        try:
            self._finish("fail", failure | details)
        except InvalidReportError as refusal:
            # Invalid details must not turn a permanent failure into another attempt.
            self._finish("fail", failure | {"error": _shorten(f"{error} (its details were refused: {refusal})")})

    def _heartbeat(self, fields: Mapping[str, object]) -> None:
        try:
            reply = self._transport.call(self._request("heartbeat", fields), self._interval)
        except CloudlysisError as error:
            is_refused = isinstance(error, ProblemError) and error.code == "lease_lost"
            if not is_refused and time.monotonic() < self._ends_at:
                raise

            self.is_lost = True
            self.job.interrupted.set()
            return

        if reply.body["cancelled"]:
            self.job.interrupted.set()

    def _finish(self, verb: str, fields: Mapping[str, object]) -> None:
        """Reports the outcome, unless the lease is lost."""
        if self.is_lost:
            return

        try:
            request = self._request(verb, fields)
        except Exception as error:
            raise InvalidReportError(f"the result of the job is invalid: {error}") from error

        while True:
            try:
                self._transport.call(request, timeout=None)
                return
            except CloudlysisError as error:
                if isinstance(error, ProblemError) and error.status in REFUSED_STATUSES:
                    raise InvalidReportError(f"the result of the job is invalid: {_explain(error)}") from error
                if not is_temporary(error) or self.is_lost or self._stopping.is_set():
                    raise
                self._stopping.wait(max(REPORT_PAUSE, retry_after(error)))

    def _request(self, verb: str, fields: Mapping[str, object]) -> Request:
        return Request(
            f"/v1/jobs/{segment(self._taken['effect'])}/{verb}",
            # An empty header names the default tenant. A caller with several tenants cannot leave it out.
            headers={"x-tenant-id": self.job.tenant},
            body=encode({"id": self.job.id, "lease": self._taken["lease"], **fields}),
        )


def _explain(error: ProblemError) -> str:
    fields = [f"{wrong['field']}: {wrong['message']}" for wrong in error.errors]
    return "; ".join([str(error), *fields])


def _describe(error: BaseException) -> str:
    try:
        return str(error)
    except Exception:
        return "its message cannot be printed"


def _shorten(text: str) -> str:
    """Cuts the text at the limit of the gateway, between two characters."""
    return text.encode(errors="replace")[:ERROR_BYTES_MAX].decode(errors="ignore")
