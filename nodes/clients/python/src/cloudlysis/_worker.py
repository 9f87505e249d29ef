"""Workers: threads that take jobs and run a handler for each."""

import logging
from collections.abc import Callable
from threading import Event, Thread
from typing import Any

from ._connections import Interrupt
from ._errors import CloudlysisError, JobCancelledError, ProblemError
from ._json import encode, without_none
from ._lease import InvalidReportError, Job, Lease
from ._transport import Backoff, Request, Transport, is_temporary, segment

WAIT = 30
STOP_CHECK_INTERVAL = 0.2

log = logging.getLogger("cloudlysis")


class Worker:
    def __init__(
        self, transport: Transport, effect: str, handler: Callable[[Job[Any]], object], name: str | None
    ) -> None:
        body = encode(without_none({"wait_ms": WAIT * 1000, "worker": name}))
        self._take = Request(f"/v1/jobs/{segment(effect)}/take", body=body, wait=WAIT)
        self._transport = transport
        self._effect = effect
        self._handler = handler
        self._stopping = Interrupt()
        self._errors: list[BaseException] = []

    def run(self, concurrency: int, stop: Event) -> None:
        """Returns or raises only when no handler runs any more, except after a second Ctrl-C."""
        if concurrency < 1:
            raise ValueError("concurrency must be at least 1")
        if stop.is_set():
            return

        threads: list[Thread] = []
        try:
            for _ in range(concurrency):
                threads.append(_start(self._run_thread))

            # Not `stop.wait()`: a signal handler that sets the event in this thread could deadlock on its lock.
            while not stop.is_set() and not self._stopping.event.wait(STOP_CHECK_INTERVAL):
                pass
        finally:
            self._stopping.set()
            for thread in threads:
                thread.join()

        if self._errors:
            raise self._errors[0]

    def _run_thread(self) -> None:
        try:
            self._poll()
        except BaseException as error:
            self._errors.append(error)
            self._stopping.set()

    def _poll(self) -> None:
        stopping = self._stopping.event
        backoff = Backoff()

        while not stopping.is_set():
            try:
                taken = self._transport.attempt(self._take, interrupt=self._stopping).body
            except CloudlysisError as error:
                if stopping.is_set():
                    return
                if not _can_pass(error):
                    raise

                log.warning("the worker for %s cannot take a job: %s", self._effect, error)
                stopping.wait(backoff.after(error))
                continue

            backoff.reset()
            if taken is not None:
                self._carry_out(Lease(self._transport, taken, stopping))

    def _carry_out(self, lease: Lease) -> None:
        finished = Event()
        _start(lambda: lease.keep_alive(finished))
        try:
            self._handle(lease)
        except CloudlysisError as error:
            log.error("the outcome of the job %s was not reported: %s", lease.job.id, error)
        finally:
            finished.set()

    def _handle(self, lease: Lease) -> None:
        """Runs the handler, and reports its outcome."""
        try:
            result = self._handler(lease.job)
        except BaseException as error:
            # Also `asyncio.CancelledError` and `SystemExit`. Ctrl-C reaches only the main thread.
            _fail(lease, error)
            return

        try:
            lease.complete(result)
        except InvalidReportError as error:
            _fail(lease, error)


def _start(function: Callable[[], None]) -> Thread:
    thread = Thread(target=function, name="cloudlysis-worker", daemon=True)
    thread.start()
    return thread


def _fail(lease: Lease, error: BaseException) -> None:
    if not isinstance(error, JobCancelledError):
        log.error("attempt %d of the job %s failed", lease.job.attempt, lease.job.id, exc_info=error)
    lease.fail(error)


def _can_pass(error: CloudlysisError) -> bool:
    """Whether a later `take` can succeed without a change to the worker or its rights."""
    return is_temporary(error) or (isinstance(error, ProblemError) and error.status >= 500)
