"""HTTP requests to the gateway: credentials, errors and retries. All times are in seconds."""

import json
import random
import ssl
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import ExitStack, contextmanager, nullcontext, suppress
from dataclasses import dataclass, field, replace
from email.utils import parsedate_to_datetime
from http.client import HTTPConnection, HTTPException, HTTPResponse, IncompleteRead
from typing import Any, TypeVar
from urllib.parse import quote, urlencode, urlsplit

from ._connections import Interrupt, Pool
from ._errors import CloudlysisError, ProblemError, TransportError
from ._json import without_none

# How long one attempt may take, beyond the time for which the gateway is asked to wait.
ATTEMPT_TIME = 15.0
# A socket with the timeout 0 would not block at all.
ATTEMPT_TIME_MIN = 0.001
# The gateway repeats the request for a page of an export for 20 seconds, and sends nothing meanwhile.
DOWNLOAD_SILENCE_MAX = 60.0
DOWNLOAD_PART_BYTES_MAX = 65_536
# With this parameter of the media type, the gateway sends `END_MARK` after the last row. UTF-8 never has that byte.
WITH_END_MARK = "end-mark=ff"
END_MARK = b"\xff"
PAUSE_FIRST = 0.1
PAUSE_MAX = 5.0
TEMPORARY_STATUSES = (429, 502, 503, 504)
DETAIL_LENGTH_MAX = 200

T = TypeVar("T")
Token = str | Callable[[], str] | None


@dataclass(frozen=True)
class Request:
    path: str
    query: Mapping[str, object] = field(default_factory=dict)
    headers: Mapping[str, str | None] = field(default_factory=dict)
    """They replace those of the client."""
    body: bytes | None = None
    """JSON. A request with a body is a POST."""
    wait: float = 0
    """How long the gateway may wait before it responds."""


@dataclass(frozen=True)
class Reply:
    status: int
    body: Any
    """`None` for the status 204."""
    etag: str


class Backoff:
    """Pauses that double. They are partly random, so that clients do not all return at the same time."""

    def __init__(self) -> None:
        self._pause = PAUSE_FIRST

    def after(self, error: Exception | None) -> float:
        pause = self._pause * random.uniform(0.5, 1)
        self._pause = min(self._pause * 2, PAUSE_MAX)
        return max(pause, retry_after(error))

    def reset(self) -> None:
        self._pause = PAUSE_FIRST


class Transport:
    def __init__(
        self,
        url: str,
        headers: Mapping[str, str | None],
        token: Token,
        timeout: float,
        ssl_context: ssl.SSLContext | None,
    ) -> None:
        parts = urlsplit(url)
        self._timeout = timeout
        self._pool = Pool(parts, ssl_context)
        self._prefix = parts.path.rstrip("/")
        self._common_headers = headers
        self._token = token

    def close(self) -> None:
        self._pool.close_idle()

    def call(
        self, request: Request, timeout: float | None, observe: Callable[[CloudlysisError], None] | None = None
    ) -> Reply:
        """Repeats the request after temporary errors, until the time is used up. `observe` sees every error."""
        return self._repeat(lambda time_max: self.attempt(request, time_max), timeout, observe)

    def download(self, request: Request, media_type: str, timeout: float | None) -> Iterator[bytes]:
        """Yields the body in parts. The request is repeated only until the response begins."""
        request = replace(request, headers={"accept": f"{media_type}; {WITH_END_MARK}"})

        def begin(time_max: float) -> tuple[HTTPResponse, ExitStack]:
            with ExitStack() as stack:
                opened = self.open(request, _attempt_time(request, time_max), silence_max=DOWNLOAD_SILENCE_MAX)
                response = stack.enter_context(opened)
                if not response.getheader("content-type", "").startswith(media_type):
                    raise TransportError(f"the response is not {media_type}")
                return response, stack.pop_all()

        response, stack = self._repeat(begin, timeout)
        with stack:
            # A gateway of an earlier release sends no mark.
            is_complete = WITH_END_MARK not in response.getheader("content-type", "")
            while part := response.read1(DOWNLOAD_PART_BYTES_MAX):
                is_complete |= part.endswith(END_MARK)
                yield part.removesuffix(END_MARK)

            # `read1` notices only the early end of a chunked body.
            if response.length:
                raise IncompleteRead(b"", response.length)
            if not is_complete:
                raise TransportError("the response has ended early; a proxy may have cut it")

    def deadline(self, timeout: float | None) -> float:
        """The end of a call that begins now, on the clock of `time.monotonic`."""
        return time.monotonic() + (self._timeout if timeout is None else timeout)

    def _repeat(
        self,
        attempt: Callable[[float], T],
        timeout: float | None,
        observe: Callable[[CloudlysisError], None] | None = None,
    ) -> T:
        deadline = self.deadline(timeout)
        backoff = Backoff()

        while True:
            try:
                return attempt(deadline - time.monotonic())
            except CloudlysisError as error:
                if observe is not None:
                    observe(error)

                pause = backoff.after(error)
                if not is_temporary(error) or time.monotonic() + pause >= deadline:
                    raise
                time.sleep(pause)

    def attempt(self, request: Request, time_max: float = float("inf"), interrupt: Interrupt | None = None) -> Reply:
        """Sends the request once, and reads the whole response."""
        with self.open(request, _attempt_time(request, time_max), interrupt) as response:
            content = response.read()

        if response.status == 204:
            return Reply(response.status, None, "")
        try:
            return Reply(response.status, json.loads(content), response.getheader("etag", ""))
        except ValueError as error:
            raise TransportError("the response is incomplete, or is not JSON") from error

    @contextmanager
    def open(
        self, request: Request, timeout: float, interrupt: Interrupt | None = None, silence_max: float | None = None
    ) -> Iterator[HTTPResponse]:
        """Sends the request once. Gives a successful response, whose body is not read yet.

        Args:
            silence_max: Replaces `timeout` for that body.
        """
        method = "GET" if request.body is None else "POST"
        target = self._target(request)
        headers = self._headers(request)

        with self._connection(timeout) as connection:
            # The connection forgets its socket if the response is its last one.
            sock = connection.sock
            with interrupt.watching(sock) if interrupt else nullcontext():
                connection.request(method, target, request.body, headers)
                response = connection.getresponse()

            with response:
                if not 200 <= response.status < 300:
                    raise ProblemError(_read_problem(response))
                if silence_max is not None:
                    sock.settimeout(silence_max)
                yield response

                # The rest of an unread body would be taken for the next response.
                if not response.isclosed():
                    connection.close()

    @contextmanager
    def _connection(self, timeout: float) -> Iterator[HTTPConnection]:
        connection = self._pool.take()
        try:
            connection.timeout = timeout
            if connection.sock is None:
                connection.connect()
            connection.sock.settimeout(timeout)
            yield connection
        except (OSError, HTTPException) as error:
            connection.close()
            # The other connections are probably dead too, and each would cost an attempt.
            self._pool.close_idle()
            raise TransportError(f"no complete response from {connection.host}:{connection.port}: {error}") from error
        except BaseException:
            connection.close()
            raise

        self._pool.give_back(connection)

    def _target(self, request: Request) -> str:
        values = {name: json.dumps(each) if isinstance(each, bool) else each for name, each in request.query.items()}
        query = urlencode(without_none(values), quote_via=quote)
        return self._prefix + request.path + (f"?{query}" if query else "")

    def _headers(self, request: Request) -> dict[str, str]:
        try:
            token = self._token() if callable(self._token) else self._token
        except Exception as error:
            raise TransportError("the token function failed") from error

        headers = {
            "authorization": None if token is None else f"Bearer {token.strip()}",
            "content-type": None if request.body is None else "application/json",
            **self._common_headers,
            **request.headers,
        }
        return {name: value for name, value in headers.items() if value is not None}


def segment(name: str) -> str:
    return quote(name, safe="")


def locate(before: str, id: str, after: str = "") -> tuple[str, dict[str, object]]:
    """The path and the query for the id of an aggregate, a saga instance or a row."""
    # Proxies remove the segments `.` and `..`, and some decode slashes.
    if id in (".", "..") or "/" in id or "\\" in id:
        return f"{before}/{after}", {"id": id}
    return f"{before}/{segment(id)}{after}", {}


def is_temporary(error: Exception) -> bool:
    if isinstance(error, ProblemError):
        return error.status in TEMPORARY_STATUSES
    return isinstance(error, TransportError)


def retry_after(error: Exception | None) -> float:
    return error.retry_after if isinstance(error, ProblemError) else 0


def _attempt_time(request: Request, time_max: float) -> float:
    return max(ATTEMPT_TIME_MIN, min(time_max, ATTEMPT_TIME + request.wait))


def _read_problem(response: HTTPResponse) -> dict[str, Any]:
    text = response.read().decode(errors="replace")
    problem = _parse_problem(text) or {
        "code": f"http_{response.status}",
        "detail": text[:DETAIL_LENGTH_MAX],
        "retryable": response.status in TEMPORARY_STATUSES,
    }

    retry_after = _parse_retry_after(response.getheader("retry-after", ""))
    return {"retry_after_ms": retry_after * 1000, **problem, "status": response.status}


def _parse_problem(text: str) -> dict[str, Any] | None:
    with suppress(ValueError):
        problem = json.loads(text)
        if isinstance(problem, dict) and "code" in problem and "retryable" in problem:
            return problem
    return None


def _parse_retry_after(header: str) -> float:
    """The header has seconds or a date."""
    if header.isdecimal():
        return float(header)
    try:
        return max(0, parsedate_to_datetime(header).timestamp() - time.time())
    except ValueError:
        return 0
