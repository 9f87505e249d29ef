"""The customers' receiver of notifications. It checks signatures as Standard Webhooks specifies."""

import base64
import hmac
import json
import logging
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

from . import keys
from .messages import Request, Response, error

TOLERANCE_SECONDS = 300

log = logging.getLogger(__name__)


def is_signed(request: Request, key: str) -> bool:
    message_id, timestamp = request.headers["webhook-id"], request.headers["webhook-timestamp"]
    signed = f"{message_id}.{timestamp}.".encode() + request.body
    digest = hmac.digest(base64.b64decode(key.removeprefix("whsec_")), signed, "sha256")
    expected = b"v1," + base64.b64encode(digest)

    signatures = request.headers["webhook-signature"].encode().split()
    is_recent = abs(time.time() - int(timestamp)) <= TOLERANCE_SECONDS
    return is_recent and any(hmac.compare_digest(signature, expected) for signature in signatures)


class Customers:
    def __init__(self, secrets_dir: Path, verify: Callable[[Request, str], bool] = is_signed) -> None:
        self._keys = keys.of_tenants(secrets_dir, "webhook_key")
        self._verify = verify
        self.notifications: dict[tuple[str, str], Any] = {}
        """By tenant and `webhook-id`, so that a repeated one counts once."""

    def receive(self, tenant: str, request: Request) -> Response:
        if not self._verify(request, self._keys[tenant]):
            return error(401, "invalid_signature")

        self.notifications[tenant, request.headers["webhook-id"]] = json.loads(request.body)
        log.info("a customer of %s is notified: %s", tenant, request.body.decode())
        return 200, {}
