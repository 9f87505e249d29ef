"""Connections to the gateway: a pool for all threads, and a way to interrupt a thread that waits for a response."""

import socket
import ssl
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from http.client import HTTPConnection, HTTPSConnection
from urllib.parse import SplitResult

IDLE_MAX = 16


class Pool:
    def __init__(self, url: SplitResult, ssl_context: ssl.SSLContext | None) -> None:
        if url.scheme not in ("http", "https") or not url.hostname:
            raise ValueError("the URL of the gateway must begin with http:// or https://")

        is_secure = url.scheme == "https"
        self._host = url.hostname
        self._port = url.port or (443 if is_secure else 80)
        self._ssl_context = (ssl_context or ssl.create_default_context()) if is_secure else None
        self._idle: list[HTTPConnection] = []
        self._lock = threading.Lock()

    def take(self) -> HTTPConnection:
        with self._lock:
            if self._idle:
                return self._idle.pop()

        if self._ssl_context is None:
            return HTTPConnection(self._host, self._port)
        return HTTPSConnection(self._host, self._port, context=self._ssl_context)

    def give_back(self, connection: HTTPConnection) -> None:
        with self._lock:
            if len(self._idle) < IDLE_MAX:
                self._idle.append(connection)
                return

        connection.close()

    def close_idle(self) -> None:
        with self._lock:
            while self._idle:
                self._idle.pop().close()


class Interrupt:
    """An event that also ends the requests that are under way."""

    def __init__(self) -> None:
        self.event = threading.Event()
        self._sockets: set[socket.socket] = set()
        self._lock = threading.Lock()

    def set(self) -> None:
        with self._lock:
            self.event.set()
            for watched in self._sockets:
                # The method of a TLS socket would first turn off the encryption, while another thread may write.
                with suppress(OSError):
                    socket.socket.shutdown(watched, socket.SHUT_RDWR)

    @contextmanager
    def watching(self, watched: socket.socket) -> Iterator[None]:
        with self._lock:
            if self.event.is_set():
                raise ConnectionAbortedError("the request was interrupted")
            self._sockets.add(watched)

        try:
            yield
        finally:
            with self._lock:
                self._sockets.remove(watched)
