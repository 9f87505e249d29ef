"""Subscriptions renew while the runner, the gateway and a worker are killed. `.ci/billing` runs this test.

RENEWALS is the number of renewals. Each subscription began some months ago, so its renewals are due at once.
"""

import base64
import math
import os
import tempfile
import unittest
from collections import Counter
from contextlib import ExitStack
from dataclasses import dataclass
from datetime import datetime, timedelta, timezone
from pathlib import Path

from cloudlysis import Client
from pypdf import PdfReader

from .installation import ROLES, SECRETS, Installation
from .services import Services

RENEWALS = int(os.environ.get("RENEWALS", "500"))
RENEWALS_EACH = 5
INVOICES_EACH = 1 + RENEWALS_EACH
TENANTS = ("acme", "globex")
VICTIMS = ("worker-1", "runner", "gateway") * 3


@dataclass(frozen=True)
class Subscription:
    tenant: str
    id: str
    net_euros: int
    payment_method: str


def plan_subscriptions() -> list[Subscription]:
    """Both tenants use the same ids. For every seventh subscription, the provider sends no webhooks."""
    count = max(len(VICTIMS), math.ceil(RENEWALS / RENEWALS_EACH))
    return [Subscription(TENANTS[n % 2], f"s{n // 2}", 10 + n, "pm_works" if n % 7 else "pm_silent") for n in range(count)]


class Outages(unittest.TestCase):
    def setUp(self) -> None:
        cleanup = ExitStack()
        self.addCleanup(cleanup.close)
        self.installation = Installation(Path(cleanup.enter_context(tempfile.TemporaryDirectory())), cleanup)
        self.services = Services(SECRETS, self.installation.gateway, cleanup)
        self.installation.start_all({"mocks_host": self.services.host, "patience": "10s"})

        token = self.installation.key("sales")
        self.clients = {
            tenant: cleanup.enter_context(Client(self.installation.gateway, tenant=tenant, token=token, timeout=120))
            for tenant in TENANTS
        }
        self.cents: dict[tuple[str, str], int] = {}
        """The total of each invoice that is due, by tenant and id."""

    def test_each_invoice_is_paid_rendered_and_announced_once(self) -> None:
        subscriptions = plan_subscriptions()
        for turn, victim in enumerate(VICTIMS):
            self.bill_and_kill(subscriptions[turn :: len(VICTIMS)], victim)
        self.wait_until_at_rest()

        self.check_payments()
        self.check_numbers()
        self.check_pdfs()
        self.check_notifications()
        self.check_operations()
        self.check_secrets()

    def bill_and_kill(self, subscriptions: list[Subscription], victim: str) -> None:
        """Kills the victim when half of the new invoices are charged, and the last charge has no response yet."""
        provider = self.services.provider
        half = len(self.cents) + len(subscriptions) * INVOICES_EACH // 2
        provider.hold_from(half)
        if victim.startswith("worker"):
            # Its waiting requests still get jobs, so it dies with their leases.
            self.installation.freeze(victim)

        for subscription in subscriptions:
            self.subscribe(subscription)
        self.installation.until(f"{half} payments are made", lambda: len(provider.payments) >= half)

        self.installation.kill(victim)
        provider.release()
        self.installation.start(victim)

    def subscribe(self, subscription: Subscription) -> None:
        """The subscription has a plan and a customer of its own, with the same id."""
        client = self.clients[subscription.tenant]
        customer = {
            "name": "Café (Zürich)",
            "email": f"{subscription.id}@example.com",
            "country": "DE",
            "provider_id": "cus_1",
            "payment_method": subscription.payment_method,
            "webhook_url": f"http://{self.services.host}/customers/{subscription.tenant}",
        }
        client.command("plan", subscription.id, "set_price", {"net_cents": 100 * subscription.net_euros})
        client.command("customer", subscription.id, "register", customer)

        # In the middle of a month, so that no further renewal becomes due during the test.
        start = datetime.now(timezone.utc) - timedelta(days=30.5 * (RENEWALS_EACH + 0.5))
        payload = {"customer": subscription.id, "plan": subscription.id, "starts_at": start.isoformat()}
        client.command("subscription", subscription.id, "subscribe", payload)

        for month in range(1, INVOICES_EACH + 1):
            self.cents[subscription.tenant, f"{subscription.id}-{month}"] = 119 * subscription.net_euros

    def wait_until_at_rest(self) -> None:
        until, ask = self.installation.until, self.installation.ask
        until("all customers are notified", lambda: len(self.services.customers.notifications) >= len(self.cents))
        until("all webhooks of the provider are accepted", lambda: not self.services.outbox.pending)
        until("only renewals wait", lambda: {saga["saga"] for saga in ask("saga", "ls", "--open")} == {"renewal"})
        until("no effect is open", lambda: not ask("effect", "ls", "--stage=open"))
        until("the view shows all invoices as paid", lambda: self.payments_in_view().keys() == self.cents.keys())

    def payments_in_view(self) -> dict[tuple[str, str], str]:
        return {
            (tenant, invoice.id): invoice.row["payment"]
            for tenant, client in self.clients.items()
            for invoice in client.rows("invoices")
            if invoice.row["status"] == "paid"
        }

    def check_payments(self) -> None:
        made = [
            ((tenant, payment["metadata"]["invoice"]), payment_id, payment["amount"])
            for (tenant, payment_id), payment in self.services.provider.payments.items()
        ]
        recorded = self.payments_in_view()
        self.assertEqual(sorted(made), sorted((invoice, recorded[invoice], cents) for invoice, cents in self.cents.items()))

    def numbers(self, tenant: str) -> dict[str, int]:
        return {invoice.id: invoice.row["number"] for invoice in self.clients[tenant].rows("invoices")}

    def check_numbers(self) -> None:
        for tenant in TENANTS:
            numbers = sorted(self.numbers(tenant).values())
            self.assertEqual(numbers, list(range(1, len(numbers) + 1)))

    def check_pdfs(self) -> None:
        numbers = {tenant: self.numbers(tenant) for tenant in TENANTS}
        files = {(file.parent.name, file.stem): file for file in (self.installation.folder / "pdfs").rglob("*.pdf")}
        self.assertEqual(files.keys(), self.cents.keys())

        for (tenant, invoice), cents in self.cents.items():
            (page,) = PdfReader(files[tenant, invoice], strict=True).pages
            text = page.extract_text()
            self.assertIn(f"Invoice {numbers[tenant][invoice]} from {tenant}\nFor Café (Zürich)", text)
            self.assertIn(f" {cents / 100:.2f} EUR", text)

    def check_notifications(self) -> None:
        received = Counter(
            (tenant, body["type"], body["data"]["invoice"], body["data"]["pdf"])
            for (tenant, _), body in self.services.customers.notifications.items()
        )
        expected = Counter((tenant, "invoice.paid", invoice, f"{tenant}/{invoice}.pdf") for tenant, invoice in self.cents)
        self.assertEqual(received, expected)
        self.assertEqual(self.services.wrong_signatures, {})

    def check_operations(self) -> None:
        self.assertEqual(self.installation.ask("dlq", "ls"), [])
        self.assertEqual(self.installation.ask("effect", "ls", "--stage=parked"), [])

        (audit,) = self.installation.ask("audit", "effects")
        repeated = {effect: counts["maybe_twice"] for effect, counts in audit["counts"].items()}
        print(f"\n{len(self.cents)} invoices and {len(VICTIMS)} kills; repeated after an attempt without a response: {repeated}")
        self.assertGreater(repeated["charge"], 0, "no kill has hit a charge")
        self.assertLess(audit["counts"]["get_payment"]["once"], len(self.cents), "no webhook has recorded a payment")

    def check_secrets(self) -> None:
        secrets = [file.read_bytes().strip() for file in SECRETS.rglob("*") if file.is_file()]
        secrets.append(base64.b64encode(b"billing:" + (SECRETS / "tax_client").read_bytes().strip()))
        secrets += [text.encode() for text in [*self.services.tax.tokens, *map(self.installation.key, ROLES)]]

        folders = [self.installation.folder / name for name in ("data", "logs")]
        contents = {file: file.read_bytes() for folder in folders for file in folder.rglob("*") if file.is_file()}
        self.assertTrue(any(b"pm_works" in content for content in contents.values()), "the search cannot read stored data")
        self.assertEqual([file for file, content in contents.items() if any(secret in content for secret in secrets)], [])
