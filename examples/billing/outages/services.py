"""The mocks, in the process of the test. The libraries of Stripe and Standard Webhooks sign and verify for them."""

from collections import Counter
from contextlib import ExitStack
from pathlib import Path
from threading import Event, Thread

import standardwebhooks
import stripe

from mocks import customers, outbox
from mocks.messages import Request, Response
from mocks.payments import PaymentProvider
from mocks.server import Server
from mocks.tax import TaxApi


class HoldingProvider(PaymentProvider):
    """Can make payments without responding, so that a process is killed at the worst moment."""

    def __init__(self, secrets_dir: Path, webhooks: outbox.Outbox) -> None:
        super().__init__(secrets_dir, webhooks)
        self._hold_from = 0
        self._released = Event()
        self._released.set()

    def hold_from(self, payments: int) -> None:
        self._hold_from = payments
        self._released.clear()

    def release(self) -> None:
        self._released.set()

    def create(self, request: Request) -> Response:
        response = super().create(request)
        if len(self.payments) >= self._hold_from:
            self._released.wait()
        return response


class Services:
    def __init__(self, secrets_dir: Path, gateway: str, cleanup: ExitStack) -> None:
        self.wrong_signatures: Counter[str] = Counter()
        self.outbox = outbox.Outbox(secrets_dir, gateway, stripe.WebhookSignature.generate_signature_header)
        self.provider = HoldingProvider(secrets_dir, self.outbox)
        self.tax = TaxApi(secrets_dir)
        self.customers = customers.Customers(secrets_dir, self._verify)

        server = cleanup.enter_context(Server(("127.0.0.1", 0), self.provider, self.tax, self.customers))
        Thread(target=server.serve_forever).start()
        cleanup.callback(server.shutdown)
        self.host = f"127.0.0.1:{server.server_port}"

    def _verify(self, request: Request, key: str) -> bool:
        try:
            standardwebhooks.Webhook(key).verify(request.body, request.headers)
        except standardwebhooks.WebhookVerificationError as error:
            self.wrong_signatures[str(error)] += 1
            return False
        return True
