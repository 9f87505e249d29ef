"""Sends the payment provider's webhooks. Each is signed as Stripe does it, and repeated until it is accepted."""

import hmac
import json
import time
from collections.abc import Callable
from http.client import HTTPException
from pathlib import Path
from threading import Thread
from urllib.request import ProxyHandler, Request, build_opener

from . import keys

PAUSE_SECONDS_MIN = 0.25
PAUSE_SECONDS_MAX = 5.0


def signature_header(body: str, key: str) -> str:
    timestamp = int(time.time())
    digest = hmac.digest(key.encode(), f"{timestamp}.{body}".encode(), "sha256")
    return f"t={timestamp},v1={digest.hex()}"


class Outbox:
    def __init__(self, secrets_dir: Path, gateway: str, sign: Callable[[str, str], str] = signature_header) -> None:
        self._keys = keys.of_tenants(secrets_dir, "stripe_hook")
        self._gateway = gateway
        self._sign = sign
        self._opener = build_opener(ProxyHandler({}))
        self.pending: set[str] = set()
        """The ids of the events that are not accepted yet."""

    def send(self, tenant: str, event_id: str, event_type: str, subject: object) -> None:
        """Returns at once. So the webhook can arrive before the response to the call that caused it."""
        body = json.dumps({"id": event_id, "object": "event", "type": event_type, "data": {"object": subject}})
        self.pending.add(event_id)
        Thread(target=self._deliver, args=(tenant, event_id, body), daemon=True).start()

    def _deliver(self, tenant: str, event_id: str, body: str) -> None:
        pause = PAUSE_SECONDS_MIN
        while not self._attempt(tenant, body):
            time.sleep(pause)
            pause = min(2 * pause, PAUSE_SECONDS_MAX)
        self.pending.remove(event_id)

    def _attempt(self, tenant: str, body: str) -> bool:
        headers = {"Content-Type": "application/json", "Stripe-Signature": self._sign(body, self._keys[tenant])}
        request = Request(f"{self._gateway}/v1/hooks/stripe/{tenant}", body.encode(), headers)
        try:
            with self._opener.open(request, timeout=10):
                return True
        except (OSError, HTTPException):
            return False
