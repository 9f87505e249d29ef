"""The mocks' own signatures agree with the libraries of Stripe and Standard Webhooks."""

import unittest
from datetime import datetime, timezone

import standardwebhooks
import stripe

from mocks import customers, keys, outbox
from mocks.messages import Request

from .installation import SECRETS

BODY = '{"id": "evt_1", "object": "event"}'


class Signatures(unittest.TestCase):
    def test_stripe_verifies_what_the_provider_signs(self) -> None:
        key = keys.of_tenants(SECRETS, "stripe_hook")["acme"]

        self.assertTrue(stripe.WebhookSignature.verify_header(BODY, outbox.signature_header(BODY, key), key, 300))

    def test_a_customer_accepts_only_the_key_of_its_tenant(self) -> None:
        key = keys.of_tenants(SECRETS, "webhook_key")
        now = datetime.now(timezone.utc)
        headers = {
            "webhook-id": "msg_1",
            "webhook-timestamp": str(int(now.timestamp())),
            "webhook-signature": standardwebhooks.Webhook(key["acme"]).sign("msg_1", now, BODY),
        }
        request = Request({}, headers, BODY.encode())

        self.assertTrue(customers.is_signed(request, key["acme"]))
        self.assertFalse(customers.is_signed(request, key["globex"]))
