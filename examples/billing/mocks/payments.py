"""A payment provider with a small part of Stripe's API. The payment method decides how a payment ends:

- pm_declined: it is declined at once, with status 402
- pm_bounces: it fails later, and a webhook says so
- pm_silent: it succeeds, but no webhook is sent
- any other: it succeeds, and a webhook says so
"""

import uuid
from pathlib import Path
from threading import Lock
from typing import TypedDict

from . import keys
from .messages import Request, Response, error
from .outbox import Outbox


class Payment(TypedDict):
    id: str
    amount: int
    status: str
    metadata: dict[str, str]


class PaymentProvider:
    def __init__(self, secrets_dir: Path, outbox: Outbox) -> None:
        self._tenants = {f"Bearer {key}": tenant for tenant, key in keys.of_tenants(secrets_dir, "stripe_key").items()}
        self._outbox = outbox
        self._lock = Lock()
        self._calls: dict[tuple[str, str], tuple[dict[str, str], Response]] = {}
        """The form and the response, by tenant and idempotency key."""
        self.payments: dict[tuple[str, str], Payment] = {}
        """By tenant and id."""

    def create(self, request: Request) -> Response:
        tenant = self._tenant_of(request)
        if tenant is None:
            return error(401, "invalid_api_key")

        form = request.form()
        key = tenant, request.headers.get("idempotency-key", uuid.uuid4().hex)
        with self._lock:
            if key not in self._calls:
                self._calls[key] = form, self._charge(tenant, form)
            first_form, response = self._calls[key]
        return response if form == first_form else error(400, "idempotency_error")

    def retrieve(self, payment_id: str, request: Request) -> Response:
        tenant = self._tenant_of(request)
        if tenant is None:
            return error(401, "invalid_api_key")

        payment = self.payments.get((tenant, payment_id))
        return error(404, "resource_missing") if payment is None else (200, payment)

    def _tenant_of(self, request: Request) -> str | None:
        return self._tenants.get(request.headers.get("authorization", ""))

    def _charge(self, tenant: str, form: dict[str, str]) -> Response:
        method = form["payment_method"]
        if method == "pm_declined":
            return error(402, "card_declined")

        fails = method == "pm_bounces"
        payment = Payment(
            id=f"pi_{uuid.uuid4().hex}",
            amount=int(form["amount"]),
            status="requires_payment_method" if fails else "succeeded",
            metadata={name: form[f"metadata[{name}]"] for name in ("invoice", "attempt")},
        )
        self.payments[tenant, payment["id"]] = payment

        if method != "pm_silent":
            event_type = "payment_intent.payment_failed" if fails else "payment_intent.succeeded"
            self._outbox.send(tenant, f"evt_{uuid.uuid4().hex}", event_type, payment)
        return 200, {**payment, "status": "processing"}
