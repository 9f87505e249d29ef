"""Measures the figures on failover in docs/reference/measurements.md. It needs optimised programs and a quiet machine.

    python3 deploy/tests/failover.py PROGRAMS takeovers ROUNDS     three runners under load; the owner fails in each way
    python3 deploy/tests/failover.py PROGRAMS shares PAIRS         `bench saga` with the journal in a stream, and with a local one
    python3 deploy/tests/failover.py PROGRAMS large ORDERS         an empty disk and 50 takeovers, after so many orders

`large` uses one NATS server, and the others use three that sync every message.
PROGRAMS is target/release, or a folder that deploy/build has filled.
"""

import contextlib
import http.client
import itertools
import json
import shutil
import signal
import statistics
import sys
import tempfile
import threading
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

from project import ROOT, eventually, require, run
from sizing import Process, Shop, free_addresses, request

SERVERS, RUNNERS = 3, 3
ORDERS_PER_SECOND = 20
LARGE_TAKEOVERS = 50
# Each failure: the signal for the owner, and whether the leader of the journal gets it too.
FAILURES = {
    "SIGTERM": (signal.SIGTERM, False),
    "kill": (signal.SIGKILL, False),
    "freeze": (signal.SIGSTOP, False),
    "kill with the leader": (signal.SIGKILL, True),
    "freeze with the leader": (signal.SIGSTOP, True),
}

Start = Callable[..., Process]


def get(address: str, path: str) -> Any:
    """The body of a response, or nothing if there is none at once."""
    connection = http.client.HTTPConnection(address, timeout=0.5)
    try:
        connection.request("GET", path)
        return json.loads(connection.getresponse().read())
    except (OSError, http.client.HTTPException):
        return {}
    finally:
        connection.close()


class Cluster:
    def __init__(self, start: Start, top: Path, name: str) -> None:
        addresses = free_addresses(3 * SERVERS)
        clients, routes, self.monitors = (addresses[nth::3] for nth in range(3))
        self.url = ",".join(f"nats://{client}" for client in clients)

        self.servers = []
        for nth in range(SERVERS):
            configuration = top / f"{name}-{nth}.conf"
            configuration.write_text(
                f'server_name: "{nth}"\nlisten: "{clients[nth]}"\nhttp: "{self.monitors[nth]}"\n'
                'jetstream { store_dir: ".", sync_interval: always }\n'
                f'cluster {{ name: shop, listen: "{routes[nth]}", routes: {json.dumps([f"nats://{r}" for r in routes])} }}\n'
            )
            self.servers.append(start(f"{name}-{nth}", run(ROOT / ".ci/nats-server").strip(), "-c", configuration))
        self.wait_until_healthy()

    def wait_until_healthy(self) -> None:
        eventually(lambda: require(all(get(m, "/healthz").get("status") == "ok" for m in self.monitors), "a server is behind"))

    def leader_of_journal(self) -> Process:
        streams = get(self.monitors[0], "/jsz?streams=true")["account_details"][0]["stream_detail"]
        journal = next(stream for stream in streams if stream["name"] == "PARTITION_0")
        return self.servers[int(journal["cluster"]["leader"])]


def is_owner(runner: Process) -> bool:
    return "runner" in get(runner.address, "/info").get("nodes", {}) and bool(get(runner.address, "/ready").get("ready"))


def wait_for_owner(runners: list[Process]) -> Process:
    deadline = time.monotonic() + 120
    while not (owner := next(filter(is_owner, runners), None)):
        require(time.monotonic() < deadline, "no runner takes over")
        time.sleep(0.02)
    return owner


def wait_until_ready(runners: list[Process]) -> None:
    eventually(lambda: require(all(get(runner.address, "/ready").get("ready") for runner in runners), "not all are ready"), 900)


def take_over(runners: list[Process], sent: signal.Signals, servers: list[Process], loses_disk: bool) -> float:
    """Sends a signal to the owner and these servers, and recovers them. Returns the seconds until the next owner was ready."""
    owner = wait_for_owner(runners)
    for process in [owner, *servers]:
        process.process.send_signal(sent)

    began = time.monotonic()
    wait_for_owner([runner for runner in runners if runner is not owner])
    seconds = time.monotonic() - began

    for process in [*servers, owner]:
        recover(process, sent, loses_disk and process is owner)
    return seconds


def report(name: str, times: list[float]) -> None:
    print(f"{name:<23} the next owner is ready after {statistics.median(times):4.1f} s, at most {max(times):4.1f} s")


def recover(process: Process, sent: signal.Signals, loses_disk: bool) -> None:
    if sent == signal.SIGSTOP:
        process.process.send_signal(signal.SIGCONT)
        return

    process.process.wait()
    if loses_disk:
        shutil.rmtree(process.folder / "runner-stream")
    process.start()


def place_orders(gateway: str, is_done: threading.Event, placed: list[str]) -> None:
    connection = http.client.HTTPConnection(gateway)
    request(connection, "/v1/commands/stock/tea", {"command": "add", "payload": {"qty": 1_000_000}})
    for number in itertools.takewhile(lambda _: not is_done.wait(1 / ORDERS_PER_SECOND), itertools.count()):
        order = {"command": "place", "payload": {"sku": "tea", "qty": 1, "cents": 900}}
        request(connection, f"/v1/commands/order/o-{number}", order)
        placed.append(f"o-{number}")


def require_each_once(services: str, gateway: str, orders: int) -> None:
    def require_shipped() -> None:
        query = {"filter": "status != 'shipped'", "limit": 1}
        require(not request(http.client.HTTPConnection(gateway), "/v1/query/order_summary", query)["rows"], "orders are open")

    eventually(require_shipped, 120)
    operations = request(http.client.HTTPConnection(services), "/ledger")["operations"]
    counts = {kind: sum(operation["kind"] == kind for operation in operations) for kind in ["charge", "parcel"]}
    receipts = [operation["requests"] for operation in operations if operation["kind"] == "receipt"]

    print(f"{orders} orders: {counts}, {len(receipts)} receipts")
    require(set(counts.values()) == {orders}, "a call is lost, or was carried out twice")
    require(len(receipts) <= orders and max(receipts) == 1, "an at-most-once call was repeated")


def takeovers(start: Start, top: Path, programs: Path, rounds: int) -> None:
    cluster = Cluster(start, top, "nats")
    services = start("services", programs / "shop-services", "--listen=127.0.0.1:0").address
    gateway, aggregate, projection, *addresses = free_addresses(3 + RUNNERS)

    def serve(name: str, address: str, *options: str) -> Process:
        shop = [ROOT / "examples/shop", f"--var=services=http://{services}", f"--var=services_host={services}"]
        return start(name, programs / "cloudlysis", "serve", name.split("-")[0], *shop, f"--listen={address}", *options)

    stored = [f"--broker={cluster.url}", "--data=.", "--bootstrap", "--replicas=3", "--events-gib=1", "--workflow-gib=1"]
    serve("aggregate", aggregate, *stored)
    serve("projection", projection, *stored)
    serve("gateway", gateway, f"--aggregate=http://{aggregate}", f"--projection=http://{projection}")
    in_stream = [*stored, f"--gateway=http://{gateway}", "--journal=stream", "--journal-gib=1"]
    runners = [serve(f"runner-{nth}", address, *in_stream) for nth, address in enumerate(addresses)]

    is_done = threading.Event()
    placed: list[str] = []
    customer = threading.Thread(target=place_orders, args=(gateway, is_done, placed), daemon=True)
    customer.start()

    seconds: dict[str, list[float]] = {name: [] for name in FAILURES}
    for nth, (name, (sent, has_leader)) in itertools.product(range(rounds), FAILURES.items()):
        cluster.wait_until_healthy()
        wait_until_ready(runners)
        time.sleep(1)

        servers = [cluster.leader_of_journal()] if has_leader else []
        seconds[name].append(take_over(runners, sent, servers, loses_disk=nth % 2 == 0))

    is_done.set()
    customer.join()
    for name, times in seconds.items():
        report(name, times)
    require_each_once(services, gateway, len(placed))


def large(start: Start, _: Path, programs: Path, orders: int) -> None:
    shop = Shop(start, programs, orders)
    shop.place(orders, 800)

    first = shop.nodes["runner"]
    first.process.terminate()
    first.process.wait()
    first.command += ("--journal=stream", f"--journal-gib={1 + orders // 200_000}")
    first.start()

    runners = [first]
    options = [option for option in first.command if not str(option).startswith("--listen")]
    for name, address in zip(["the copy into the journal", "an empty disk"], free_addresses(2), strict=True):
        began = time.monotonic()
        runners.append(start(f"runner-{len(runners)}", *options, f"--listen={address}"))
        wait_until_ready(runners)
        print(f"{name} takes {time.monotonic() - began:.0f} s", flush=True)

    seconds = []
    for sent in itertools.islice(itertools.cycle([signal.SIGKILL, signal.SIGSTOP]), LARGE_TAKEOVERS):
        shop.place(ORDERS_PER_SECOND, ORDERS_PER_SECOND)
        seconds.append(take_over(runners, sent, [], loses_disk=False))
        wait_until_ready(runners)
    report("kill or freeze", seconds)


def shares(start: Start, top: Path, programs: Path, pairs: int) -> None:
    numbers = itertools.count()

    def sagas_per_second(journal: str, concurrency: int, count: int) -> float:
        cluster = Cluster(start, top, f"nats-{next(numbers)}")
        options = [f"--broker={cluster.url}", "--replicas=3", f"--journal={journal}", f"--concurrency={concurrency}"]
        result = run(programs / "cloudlysis", "bench", "saga", *options, f"--count={count}", "--json")
        for server in cluster.servers:
            server.crash()
        return float(json.loads(result)["sagas_per_second"])

    for concurrency, count in [(256, 4_000), (32, 2_000), (1, 200)]:
        rates = [[sagas_per_second(journal, concurrency, count) for journal in ["stream", "local"]] for _ in range(pairs)]
        ratios = [stream / local for stream, local in rates]
        share = f"{statistics.median(ratios):.0%} ({min(ratios):.0%} to {max(ratios):.0%})"
        print(f"{concurrency:3} at a time: {share} of {statistics.median(local for _, local in rates):.0f} a second")


if __name__ == "__main__":
    require(len(sys.argv) == 4, __doc__)
    with tempfile.TemporaryDirectory() as folder, contextlib.ExitStack() as processes:
        measure = {"takeovers": takeovers, "shares": shares, "large": large}[sys.argv[2]]
        measure(
            lambda name, *command: Process(processes, Path(folder) / name, *command),
            Path(folder),
            Path(sys.argv[1]).resolve(),
            int(sys.argv[3]),
        )
