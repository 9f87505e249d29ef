"""The provider of the model, the agent's tools, the bank and the file store, in one HTTP server."""

import json
import shutil
import time
from collections import Counter, defaultdict
from contextlib import suppress
from dataclasses import dataclass
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from threading import Lock
from typing import Any
from urllib.parse import unquote, urlsplit

Json = dict[str, Any]


@dataclass(frozen=True)
class Call:
    at: float
    key: str
    question: Json


class Provider:
    """Records its calls. An assessment takes three rounds, and a document whose name begins with `blurred` is unreadable."""

    PER_MINUTE_MAX = 600
    SECONDS_PER_CALL = 0.4

    def __init__(self) -> None:
        self.calls: list[Call] = []
        self.jobs_max: Counter[str] = Counter()
        """For each insurer, the most jobs that ran at once. The attempts of a job count as one."""
        self._running: defaultdict[str, set[str]] = defaultdict(set)
        self._lock = Lock()

    def call(self, key: str, question: Json) -> Json:
        insurer = question["insurer"]
        with self._lock:
            self.calls.append(Call(time.monotonic(), key, question))
            self._running[insurer].add(key)
            self.jobs_max[insurer] = max(self.jobs_max[insurer], len(self._running[insurer]))

        answer = self.answer(key, question)
        with self._lock:
            self._running[insurer].discard(key)
        return answer

    def answer(self, key: str, question: Json) -> Json:
        time.sleep(self.SECONDS_PER_CALL)
        if "document" in question:
            return {} if question["document"].startswith("blurred") else {"text": "an invoice for repairs"}
        return {1: {"tool": "policy"}, 2: {"tool": "photos"}}.get(question["round"], {"estimate": "1200.50"})

    def calls_max(self, seconds: float) -> int:
        """The most calls in any period of this length."""
        times = [call.at for call in self.calls]
        return max(sum(start <= at < start + seconds for at in times) for start in times)


class Server(ThreadingHTTPServer):
    request_queue_size = 1024

    def __init__(self, provider: Provider, files: Path) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.provider = provider
        self.files = files


class Handler(BaseHTTPRequestHandler):
    server: Server

    def handle(self) -> None:
        # A caller can be killed at any time.
        with suppress(ConnectionError):
            super().handle()

    def do_GET(self) -> None:
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        match self.command, [unquote(part) for part in urlsplit(self.path).path.split("/")[1:]]:
            case "POST", ["model"]:
                self.respond(200, self.server.provider.call(self.headers["Idempotency-Key"], json.loads(body)))
            case "GET", ["tools", "policy"]:
                self.respond(200, {"text": "the damage is covered"})
            case "GET", ["tools", "photos"]:
                self.respond(200, b"\xff\xd8\xff\xe0 a JPEG")
            case "POST", ["bank", "transfers"]:
                self.respond(200, {})
            case "DELETE", ["files", insurer, claim] if insurer.isalnum():
                shutil.rmtree(self.server.files / "claims" / insurer / claim.encode().hex(), ignore_errors=True)
                self.respond(200, {})
            case _:
                self.respond(404, {})

    do_POST = do_DELETE = do_GET

    def respond(self, status: int, body: Json | bytes) -> None:
        content = body if isinstance(body, bytes) else json.dumps(body).encode()
        self.send_response(status)
        self.send_header("Content-Length", str(len(content)))
        self.end_headers()
        self.wfile.write(content)

    def log_message(self, format: str, *args: object) -> None:
        """Requests are not logged."""
