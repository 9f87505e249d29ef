"""One HTTP server for all mocks."""

import json
from contextlib import suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import parse_qsl, urlsplit

from .customers import Customers
from .messages import Request, Response, error
from .payments import PaymentProvider
from .tax import TaxApi


class Server(ThreadingHTTPServer):
    request_queue_size = 1024

    def __init__(self, address: tuple[str, int], provider: PaymentProvider, tax: TaxApi, customers: Customers) -> None:
        super().__init__(address, Handler)
        self.provider = provider
        self.tax = tax
        self.customers = customers

    def route(self, method: str, path: str, request: Request) -> Response:
        match method, path.split("/")[1:]:
            case "GET", ["health"]:
                return 200, {}
            case "POST", ["v1", "payment_intents"]:
                return self.provider.create(request)
            case "GET", ["v1", "payment_intents", payment_id]:
                return self.provider.retrieve(payment_id, request)
            case "POST", ["tax", "token"]:
                return self.tax.issue_token(request)
            case "GET", ["tax", "quotes"]:
                return self.tax.quote(request)
            case "POST", ["customers", tenant]:
                return self.customers.receive(tenant, request)
            case _:
                return error(404, "not_found")


class Handler(BaseHTTPRequestHandler):
    server: Server

    def handle(self) -> None:
        # A caller can be killed at any time.
        with suppress(ConnectionError):
            super().handle()

    def do_GET(self) -> None:
        url = urlsplit(self.path)
        headers = {name.lower(): value for name, value in self.headers.items()}
        length = int(headers.get("content-length", 0))
        request = Request(dict(parse_qsl(url.query)), headers, self.rfile.read(length))
        if len(request.body) < length:
            return

        try:
            status, body = self.server.route(self.command, url.path, request)
        except (KeyError, ValueError):
            status, body = error(400, "invalid_request")

        content = json.dumps(body).encode()
        self.send_response(status)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(content)))
        self.end_headers()
        self.wfile.write(content)

    do_POST = do_GET

    def log_message(self, format: str, *args: object) -> None:
        """Requests are not logged."""
