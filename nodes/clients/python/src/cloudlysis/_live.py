"""Live queries: keeps the rows of a stream of server-sent events, and resumes the stream when it ends."""

import json
import logging
from collections.abc import Iterable, Iterator
from dataclasses import replace
from threading import Event
from typing import Any

from ._errors import CloudlysisError, ProblemError, TransportError
from ._results import LiveRows
from ._transport import Backoff, Request, Transport, is_temporary

# The gateway sends something every few seconds, so a longer silence means a dead connection.
SILENCE_MAX = 30.0

log = logging.getLogger("cloudlysis")


class LiveQuery:
    def __init__(self, transport: Transport, request: Request, stop: Event) -> None:
        self._transport = transport
        self._request = request
        self._stop = stop
        self._rows: dict[str, Any] = {}
        self._backoff = Backoff()
        self._last_event_id: str | None = None

    def snapshots(self) -> Iterator[LiveRows[Any]]:
        while not self._stop.is_set():
            try:
                yield from self._connect()
                self._stop.wait(self._backoff.after(None))
            except CloudlysisError as error:
                if not is_temporary(error):
                    raise

                log.warning("a live query connects again: %s", error)
                self._stop.wait(self._backoff.after(error))

    def _connect(self) -> Iterator[LiveRows[Any]]:
        """Follows one connection to its end."""
        headers = {"accept": "text/event-stream", "last-event-id": self._last_event_id}

        with self._transport.open(replace(self._request, headers=headers), SILENCE_MAX) as response:
            if not response.getheader("content-type", "").startswith("text/event-stream"):
                raise TransportError("the response is not a stream of events")

            for event in _events(response):
                self._apply(event)
                if event.get("event") == "up-to-date":
                    self._backoff.reset()
                    rows = LiveRows(self._rows)
                    marks = json.loads(event.get("data", "{}"))
                    rows.incomplete = marks.get("incomplete", False)
                    rows.includes_erased = marks.get("includes_erased", False)
                    yield rows

                if self._stop.is_set():
                    return

    def _apply(self, event: dict[str, str]) -> None:
        self._last_event_id = event.get("id", self._last_event_id)
        data = json.loads(event.get("data", "{}"))

        match event.get("event"):
            case "upsert":
                self._rows[data["id"]] = data["row"]
            case "remove":
                self._rows.pop(data["id"], None)
            case "refetch":
                self._rows.clear()
            case "problem":
                _handle(ProblemError(data))


def _handle(error: ProblemError) -> None:
    # After a 401 the stream ends. The next connection has a new token, or gets 401 as its status.
    if not error.retryable and error.status != 401:
        raise error
    log.warning("a live query waits: %s", error)


def _events(lines: Iterable[bytes]) -> Iterator[dict[str, str]]:
    """The complete events. The gateway writes the data of an event on one line."""
    event: dict[str, str] = {}
    for line in lines:
        if not line.endswith(b"\n"):
            return

        text = line.rstrip(b"\r\n").decode()
        if text:
            name, _, value = text.partition(":")
            event[name] = value.removeprefix(" ")
        else:
            yield event
            event = {}
