"""Gives each test a tenant and a proxy. `.ci/clients` starts the gateway."""

import os
import uuid
from collections.abc import Iterator

import pytest

from app import Client, OutcomesRow
from proxy import Proxy

GATEWAY = os.environ["TEST_GATEWAY"]
# That of a `dev` without a grants file.
OPEN_GATEWAY = os.environ["TEST_OPEN_GATEWAY"]
TOKEN = os.environ["TEST_TOKEN"]


def outcome_of(client: Client, note: str) -> OutcomesRow:
    """Waits for what the saga of a note records."""
    return next(rows[note] for rows in client.live("outcomes") if note in rows)


@pytest.fixture
def tenant() -> str:
    return str(uuid.uuid4())


@pytest.fixture
def proxy() -> Iterator[Proxy]:
    proxy = Proxy(GATEWAY)
    yield proxy
    proxy.close()


@pytest.fixture
def client(proxy: Proxy, tenant: str) -> Iterator[Client]:
    with Client(proxy.url, tenant=tenant, token=TOKEN) as client:
        yield client


@pytest.fixture
def direct(tenant: str) -> Iterator[Client]:
    """A client that does not use the proxy."""
    with Client(GATEWAY, tenant=tenant, token=TOKEN) as client:
        yield client
