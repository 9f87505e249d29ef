"""The client: one method for each thing that a program does with an application."""

import re
import ssl
import sys
import uuid
from collections.abc import Callable, Generator, Iterator, Sequence
from contextlib import contextmanager
from threading import Event, Lock
from typing import Any, Literal

from ._errors import ProblemError
from ._json import encode, without_none
from ._lease import Job
from ._live import LiveQuery
from ._options import CommandOptions, RowsOptions
from ._results import AcceptedCommand, AcceptedSignal, AwaitedCommand, Page, Row, SagaResult, VersionedRow
from ._saga import SagaWait, path_of_result, pending, saga_result
from ._submit import submit
from ._transport import Reply, Request, Transport, locate, segment
from ._worker import Worker

if sys.version_info >= (3, 11):
    from typing import Self, Unpack
else:
    from typing_extensions import Self, Unpack


class Client:
    """A client for one tenant of an application. Threads can share it. All times are in seconds.

    `cloudlysis generate python` writes a subclass with the types of the application.

    Args:
        url: The address of the gateway, such as `http://localhost:8080`.
        token: A JWT or an API key. A function is called before each request, so it can renew the token.
        timeout: How long a call may take, with all its retries.
        ssl_context: For a private CA or a client certificate.
    """

    def __init__(
        self,
        url: str,
        *,
        tenant: str | None = None,
        token: str | Callable[[], str] | None = None,
        timeout: float = 30,
        ssl_context: ssl.SSLContext | None = None,
    ) -> None:
        self._transport = Transport(url, tenant, token, timeout, ssl_context)
        self._last_command = _LastCommand()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_exception: object) -> None:
        self.close()

    def close(self) -> None:
        """Closes the idle connections."""
        self._transport.close()

    def command(
        self,
        aggregate: str,
        aggregate_id: str,
        command: str,
        payload: object = None,
        *,
        id: str | None = None,
        if_match: int | Literal["*"] | None = None,
        if_none_match: Literal["*"] | None = None,
        correlation_id: str | None = None,
        timeout: float | None = None,
    ) -> AcceptedCommand[Any]:
        """Sends a command. All its attempts have the same id, so it is carried out at most once.

        Args:
            id: The idempotency key. The default is a random one.
            if_match: Carry it out only at this version. `*` is any version, if the aggregate has events.
            if_none_match: Carry it out only if the aggregate has no events.
        """
        accepted, _ = self._send(
            aggregate,
            aggregate_id,
            {"command": command, "payload": payload},
            query={},
            id=id,
            if_match=if_match,
            if_none_match=if_none_match,
            correlation_id=correlation_id,
            timeout=timeout,
        )
        return accepted

    def command_and_wait(
        self,
        saga: str,
        aggregate: str,
        aggregate_id: str,
        command: str,
        payload: object = None,
        *,
        wait: float | None = None,
        **options: Unpack[CommandOptions],
    ) -> AwaitedCommand[Any, Any]:
        """Sends a command, and waits for the instance of the saga that it starts.

        Once the command is accepted, it raises no error. If `saga.is_final` is false, ask again with `result`.

        Args:
            wait: How long to wait for the end of the saga, within `timeout`. The default is all of that time.
        """
        waiting = SagaWait(self._transport, wait, options.get("timeout"))
        message = {"command": command, "payload": payload}
        # The command itself does not wait. So a connection that fails during the wait cannot hide that it is accepted.
        accepted, reply = self._send(aggregate, aggregate_id, message, {"wait": saga, "wait_ms": 0}, **options)

        first = saga_result(reply.body["saga"], reply.status) if "saga" in reply.body else pending(saga)
        return AwaitedCommand(**vars(accepted), saga=waiting.follow(first, accepted.stream_seq))

    def result(
        self, saga: str, stream_seq: int, *, wait: float | None = None, timeout: float | None = None
    ) -> SagaResult[Any]:
        """Waits for the instance of the saga that an earlier command has started. It raises if it learns nothing."""
        waiting = SagaWait(self._transport, wait, timeout)
        reply = self._transport.call(Request(path_of_result(saga, stream_seq)), timeout)
        return waiting.follow(saga_result(reply.body, reply.status), stream_seq)

    def signal(
        self,
        saga: str,
        instance_id: str,
        signal: str,
        payload: object = None,
        *,
        id: str | None = None,
        correlation_id: str | None = None,
        timeout: float | None = None,
    ) -> AcceptedSignal:
        """Sends a signal to a saga instance, with the same retries as a command."""
        id = str(uuid.uuid4()) if id is None else id
        path, query = locate(f"/v1/signal/{segment(saga)}", instance_id, f"/{segment(signal)}")
        headers = {"x-correlation-id": correlation_id}
        content = encode(without_none({"payload": payload, "signal_id": id}))
        body = submit(self._transport, Request(path, query, headers, content), id, timeout).body

        return AcceptedSignal(id, body["duplicate"])

    def get(
        self,
        view: str,
        id: str,
        *,
        fields: Sequence[str] | None = None,
        at_least: str | Literal[False] | None = None,
        wait: float | None = None,
        stale: bool = False,
        timeout: float | None = None,
    ) -> VersionedRow[Any] | None:
        """Reads one row. Returns `None` if the view does not have it.

        Args:
            fields: Return only these fields.
            at_least: Wait for this position. The default is that of the last command; `False` waits for nothing.
            wait: How long each attempt waits for the position.
            stale: Accept the rows of a view that is behind the position.
        """
        path, query = locate(_path_of(view), id)
        request = Request(path, query | self._row_arguments(fields, at_least, wait, stale), wait=wait or 0)
        try:
            with self._last_command.forgetting_if_lost():
                reply = self._transport.call(request, timeout)
        except ProblemError as error:
            if error.code == "row_not_found":
                return None
            raise

        body = reply.body
        return VersionedRow(body["id"], body["row"], body["seq"], _version_in(reply.etag), body.get("stale", False))

    def page(
        self,
        view: str,
        *,
        filter: str | None = None,
        sort: str | None = None,
        limit: int | None = None,
        after: str | None = None,
        count: int | bool | None = None,
        fields: Sequence[str] | None = None,
        at_least: str | Literal[False] | None = None,
        wait: float | None = None,
        stale: bool = False,
        timeout: float | None = None,
    ) -> Page[Any]:
        """Reads one page. It can be short or empty although more follow. See also `get`.

        Args:
            sort: Fields such as `status,-cents`.
            after: `next` of the previous page.
            count: Count the rows of all pages, up to this number.
        """
        arguments = self._row_arguments(fields, at_least, wait, stale)
        arguments |= {"filter": filter, "sort": sort, "limit": limit, "after": after, "count": count}
        request = Request(_path_of(view), body=encode(without_none(arguments)), wait=wait or 0)
        with self._last_command.forgetting_if_lost():
            body = self._transport.call(request, timeout).body

        return Page(
            rows=[Row(row["id"], row["row"], row["seq"]) for row in body["rows"]],
            next=body["next"],
            as_of=body["as_of"],
            count=body.get("count"),
            count_exact=body.get("count_exact"),
            stale=body.get("stale", False),
        )

    def rows(self, view: str, **options: Unpack[RowsOptions]) -> Iterator[Row[Any]]:
        """Iterates over the rows of all pages. `limit` is the size of a page."""
        while True:
            page = self.page(view, **options)
            yield from page.rows

            if page.next is None:
                return
            options["after"] = page.next

    def export(
        self,
        view: str,
        *,
        filter: str | None = None,
        sort: str | None = None,
        limit: int | None = None,
        fields: Sequence[str] | None = None,
        at_least: str | Literal[False] | None = None,
        wait: float | None = None,
        stale: bool = False,
        timeout: float | None = None,
    ) -> Generator[bytes, None, None]:
        """Yields all rows as CSV, in parts of any size. It raises `TransportError` if the export is incomplete.

        Args:
            timeout: The time until the export begins.
        """
        arguments = self._row_arguments(fields, at_least, wait, stale)
        arguments |= {"filter": filter, "sort": sort, "limit": limit}
        request = Request(_path_of(view), body=encode(without_none(arguments)), wait=wait or 0)
        with self._last_command.forgetting_if_lost():
            yield from self._transport.download(request, "text/csv", timeout)

    def live(
        self,
        view: str,
        *,
        filter: str | None = None,
        fields: Sequence[str] | None = None,
        at_least: str | Literal[False] | None = None,
        stop: Event | None = None,
    ) -> Generator[dict[str, Any], None, None]:
        """Yields all rows that match, by id: at first, and after each change. It connects again by itself.

        Args:
            stop: Ends the iteration within a few seconds.
        """
        request = Request(_path_of(view), self._row_arguments(fields, at_least) | {"filter": filter})
        with self._last_command.forgetting_if_lost():
            yield from LiveQuery(self._transport, request, stop or Event()).snapshots()

    def work(
        self,
        effect: str,
        handler: Callable[[Job[Any]], object],
        *,
        concurrency: int = 1,
        name: str | None = None,
        stop: Event | None = None,
    ) -> None:
        """Runs the handler for the jobs of an effect, until `stop` is set or Ctrl-C is pressed.

        Then it takes no more jobs, and finishes those that it has.

        Args:
            concurrency: How many jobs run at the same time, each in a thread.
            name: The name of this worker, for operators.
        """
        Worker(self._transport, effect, handler, name).run(concurrency, stop or Event())

    def _send(
        self,
        aggregate: str,
        aggregate_id: str,
        message: dict[str, object],
        query: dict[str, object],
        *,
        id: str | None = None,
        if_match: int | Literal["*"] | None = None,
        if_none_match: Literal["*"] | None = None,
        correlation_id: str | None = None,
        timeout: float | None = None,
    ) -> tuple[AcceptedCommand[Any], Reply]:
        id = str(uuid.uuid4()) if id is None else id
        path, id_query = locate(f"/v1/commands/{segment(aggregate)}", aggregate_id)
        headers = {
            "if-match": f'"{if_match}"' if isinstance(if_match, int) else if_match,
            "if-none-match": if_none_match,
            "x-correlation-id": correlation_id,
        }
        content = encode(without_none(message | {"command_id": id}))
        reply = submit(self._transport, Request(path, id_query | query, headers, content), id, timeout)

        body = reply.body
        position, stream_seq = body.get("position"), body["stream_seq"]
        self._last_command.remember(stream_seq, position)
        return AcceptedCommand(id, body["version"], body["duplicate"], position, stream_seq, body.get("reply")), reply

    def _row_arguments(
        self,
        fields: Sequence[str] | None,
        at_least: str | Literal[False] | None,
        wait: float | None = None,
        stale: bool = False,
    ) -> dict[str, object]:
        # A string is a sequence of strings too.
        names = [fields] if isinstance(fields, str) else fields
        return {
            "fields": None if names is None else ",".join(names),
            "at_least": self._last_command.position if at_least is None else at_least or None,
            "wait_ms": None if wait is None else round(wait * 1000),
            "stale": "ok" if stale else None,
        }


class _LastCommand:
    """The position of the latest command of a client."""

    def __init__(self) -> None:
        self.position: str | None = None
        self._sequence = 0
        self._lock = Lock()

    def remember(self, sequence: int, position: str | None) -> None:
        # The responses to concurrent commands arrive in any order.
        with self._lock:
            if sequence >= self._sequence:
                self._sequence = sequence
                self.position = position

    @contextmanager
    def forgetting_if_lost(self) -> Iterator[None]:
        """After a restore, the position would make every later query fail."""
        try:
            yield
        except ProblemError as error:
            if error.code == "other_stream":
                with self._lock:
                    self._sequence = 0
                    self.position = None
            raise


def _path_of(view: str) -> str:
    return f"/v1/query/{segment(view)}"


def _version_in(etag: str) -> int | None:
    # A proxy that compresses the response makes the tag weak: `W/"7"`.
    found = re.fullmatch(r'(?:W/)?"(\d+)"', etag)
    return int(found[1]) if found else None
