"""Gives out signed links to the bucket. It asks the gateway at CLOUDLYSIS_URL with the caller's token, so the roles decide.

POST /TENANT/document     registers {"name", "size", "md5"}, and returns the "id", and the "url" and "headers" for a PUT
GET  /TENANT/document/ID  redirects to the file
"""

import argparse
import json
import os
import re
import uuid
from collections.abc import Callable
from functools import partial
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any

from cloudlysis import Client, CloudlysisError, ProblemError

from .bucket import Bucket

BODY_BYTES_MAX = 4096


class Links(BaseHTTPRequestHandler):
    timeout = 60

    def __init__(self, bucket: Bucket, *connection: Any) -> None:
        self.bucket = bucket
        super().__init__(*connection)

    def do_POST(self) -> None:
        self.route(r"/([\w-]+)/document", self.upload)

    def do_GET(self) -> None:
        self.route(r"/([\w-]+)/document/([a-z0-9-]+)", self.download)

    def upload(self, gateway: Client, tenant: str) -> None:
        try:
            length = int(self.headers.get("content-length", ""))
            if not 0 < length <= BODY_BYTES_MAX:
                return self.respond(413, {"code": "payload_too_large"})
            file = json.loads(self.rfile.read(length))
            payload = {field: file[field] for field in ("name", "size", "md5")}
        except (ValueError, KeyError, TypeError):
            return self.respond(400, {"code": "invalid_body"})

        id = str(uuid.uuid4())
        gateway.command("document", id, "register", payload)
        self.respond(201, {"id": id} | self.bucket.upload_link(tenant, id, int(file["size"]), file["md5"]))

    def download(self, gateway: Client, tenant: str, id: str) -> None:
        found = gateway.get("documents", id)
        if found is None or not found.row["is_uploaded"]:
            return self.respond(404, {"code": "not_found"})
        self.respond(302, {}, location=self.bucket.download_link(tenant, id, found.row["name"]))

    def route(self, pattern: str, action: Callable[..., None]) -> None:
        path = re.fullmatch(pattern, self.path, re.ASCII)
        if path is None:
            return self.respond(404, {"code": "not_found"})

        token = self.headers.get("authorization", "").removeprefix("Bearer ")
        try:
            with Client(os.environ["CLOUDLYSIS_URL"], tenant=path[1], token=token or None) as gateway:
                action(gateway, *path.groups())
        except ProblemError as problem:
            self.respond(problem.status, {"code": problem.code, "detail": problem.detail})
        except CloudlysisError:
            self.respond(503, {"code": "gateway_unavailable"})

    def respond(self, status: int, body: object, **headers: str) -> None:
        self.send_response(status)
        for name, value in ({"content-type": "application/json", "cache-control": "no-store"} | headers).items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(json.dumps(body).encode())


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--port", type=int, default=7070)
    ThreadingHTTPServer(("127.0.0.1", parser.parse_args().port), partial(Links, Bucket())).serve_forever()
