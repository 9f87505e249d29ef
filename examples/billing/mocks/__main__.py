"""Runs the mocks. They keep everything in memory, and send webhooks to the gateway at CLOUDLYSIS_URL."""

import argparse
import logging
import os
from pathlib import Path

from .customers import Customers
from .outbox import Outbox
from .payments import PaymentProvider
from .server import Server
from .tax import TaxApi


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--listen", required=True, metavar="HOST:PORT")
    parser.add_argument("--secrets-dir", required=True, type=Path, help="the folder with the application's keys")
    arguments = parser.parse_args()
    logging.basicConfig(level=logging.INFO, format="mocks: %(message)s")

    host, port = arguments.listen.rsplit(":", 1)
    secrets_dir = arguments.secrets_dir
    provider = PaymentProvider(secrets_dir, Outbox(secrets_dir, os.environ["CLOUDLYSIS_URL"]))
    Server((host, int(port)), provider, TaxApi(secrets_dir), Customers(secrets_dir)).serve_forever()


if __name__ == "__main__":
    main()
