"""A proxy on 127.0.0.1 that records requests, and makes planned mistakes."""

import json
import select
import socket
import time
from collections.abc import Callable
from contextlib import closing, suppress
from dataclasses import dataclass, field
from http.client import HTTPConnection, HTTPException
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from threading import Condition, Thread
from typing import Literal
from urllib.parse import urlsplit


@dataclass
class Response:
    status: int
    body: str = ""
    headers: dict[str, str] = field(default_factory=dict)


# `lose` forwards the request, and closes the connection when the response arrives. `hang` does nothing.
# `truncate` closes it after the first part of the body.
Fault = Response | Literal["lose", "hang", "truncate"]

BAD_GATEWAY = Response(502, "<h1>Bad Gateway</h1>")


@dataclass
class Seen:
    path: str
    headers: dict[str, str]
    body: bytes
    at: float
    status: int | None = None
    """The status of the gateway, when it has responded."""
    is_abandoned: bool = False
    """The client has left before the response."""


def problem(status: int, code: str) -> Response:
    return Response(status, json.dumps({"status": status, "code": code, "retryable": status == 503}))


class Proxy(ThreadingHTTPServer):
    request_queue_size = 64

    def __init__(self, gateway: str) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.url = f"http://127.0.0.1:{self.server_port}"
        self.gateway = urlsplit(gateway).netloc
        self.sockets: list[socket.socket] = []
        self.changed = Condition()
        self._seen: list[Seen] = []
        self._plans: dict[str, list[Fault]] = {}
        self._outages: dict[str, Fault] = {}
        Thread(target=self.serve_forever, args=(0.01,), daemon=True).start()

    def plan(self, part: str, *faults: Fault) -> None:
        """The next requests whose path contains `part` get these faults."""
        self._plans[part] = list(faults)

    def break_down(self, part: str, fault: Fault) -> None:
        """After the planned faults, all such requests get this one, until `mend`."""
        self._outages = {part: fault}

    def mend(self) -> None:
        self._outages = {}

    def cut(self) -> None:
        for connection in list(self.sockets):
            with suppress(OSError):
                connection.shutdown(socket.SHUT_RDWR)

    def close(self) -> None:
        self.shutdown()
        self.cut()
        self.server_close()

    def seen(self, part: str) -> list[Seen]:
        return [seen for seen in self._seen if part in seen.path]

    def until(self, condition: Callable[[], object]) -> None:
        with self.changed:
            self.changed.wait_for(condition)

    def admit(self, seen: Seen) -> Fault | None:
        with self.changed:
            self._seen.append(seen)
            self.changed.notify_all()

            for part, faults in self._plans.items():
                if part in seen.path and faults:
                    return faults.pop(0)
            return next((fault for part, fault in self._outages.items() if part in seen.path), None)


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True
    server: Proxy

    def handle(self) -> None:
        self.server.sockets.append(self.connection)
        with suppress(OSError, HTTPException):
            super().handle()

    def do_GET(self) -> None:
        body = self.rfile.read(int(self.headers.get("content-length", 0)))
        seen = Seen(self.path, dict(self.headers), body, time.monotonic())
        fault = self.server.admit(seen)

        if isinstance(fault, Response):
            self._begin(fault.status, fault.headers)
            self._write(fault.body.encode())
            self._end()
        elif fault != "hang":
            self._forward(seen, fault)

    do_POST = do_GET

    def _forward(self, seen: Seen, fault: Fault | None) -> None:
        with closing(HTTPConnection(self.server.gateway)) as gateway:
            gateway.request(self.command, seen.path, seen.body, seen.headers)
            if self.connection in select.select([self.connection, gateway.sock], [], [])[0]:
                with self.server.changed:
                    seen.is_abandoned = True
                    self.server.changed.notify_all()
                raise ConnectionAbortedError

            response = gateway.getresponse()
            with self.server.changed:
                seen.status = response.status
                self.server.changed.notify_all()
            if fault == "lose":
                raise ConnectionAbortedError

            self._begin(response.status, {name: response.getheader(name, "") for name in ["content-type", "etag"]})
            if response.status != 204:
                while chunk := response.read1():
                    self._write(chunk)
                    if fault == "truncate":
                        raise ConnectionAbortedError
                self._end()

    def _begin(self, status: int, headers: dict[str, str]) -> None:
        self.send_response_only(status)
        for name, value in headers.items():
            self.send_header(name, value)
        if status != 204:
            self.send_header("transfer-encoding", "chunked")
        self.end_headers()

    def _write(self, chunk: bytes) -> None:
        if chunk:
            self.wfile.write(b"%x\r\n%b\r\n" % (len(chunk), chunk))

    def _end(self) -> None:
        self.wfile.write(b"0\r\n\r\n")
