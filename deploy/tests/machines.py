"""Measures the shop on three machines, each with `serve all` and a NATS server. All run here. It is no test.

    python3 deploy/tests/machines.py PROGRAMS kill ROUNDS      the process that owns the sagas is killed
    python3 deploy/tests/machines.py PROGRAMS loss ROUNDS      a random process is killed, together with its NATS server
    python3 deploy/tests/machines.py PROGRAMS busy SECONDS     no owner may change while you keep all cores busy
    python3 deploy/tests/machines.py PROGRAMS cost SECONDS     the CPU time without load, and that of an order

A failure lasts until a view shows an order as shipped that was placed after it.
PROGRAMS is target/release, or a folder that deploy/build has filled.
"""

import contextlib
import http.client
import json
import random
import statistics
import sys
import tempfile
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path

from failover import SERVERS, Cluster, Start, require_each_once, wait_for_owner, wait_until_ready
from project import ROOT, require, run
from sizing import Process, free_addresses, request, send_all

PRODUCTS = 100
ORDERS_PER_SECOND = [10, 100]
# A standby sends no probes in the first three seconds of its connection, and the leaders need as long to move.
SETTLE_SECONDS = 5


class Machines:
    def __init__(self, start: Start, top: Path, programs: Path) -> None:
        self.program, self.placed = programs / "cloudlysis", 0
        self.cluster = Cluster(start, top, "nats")
        self.services = start("services", programs / "shop-services", "--listen=127.0.0.1:0").address

        shop = [ROOT / "examples/shop", f"--var=services=http://{self.services}", f"--var=services_host={self.services}"]
        options = [f"--broker={self.cluster.url}", "--data=.", "--events-gib=1", "--workflow-gib=1", "--journal-gib=1"]
        self.processes = [
            start(f"all-{nth}", self.program, "serve", "all", *shop, *options, f"--listen={address}")
            for nth, address in enumerate(free_addresses(SERVERS))
        ]
        wait_until_ready(self.processes)

        add = {"command": "add", "payload": {"qty": 1_000_000}}
        send_all(self.processes[0].address, [(f"/v1/commands/stock/s-{number}", add) for number in range(PRODUCTS)], 100)

    def next_order(self) -> tuple[str, dict[str, object]]:
        self.placed += 1
        payload = {"sku": f"s-{self.placed % PRODUCTS}", "qty": 1, "cents": 900}
        return f"/v1/commands/order/o-{self.placed}", {"command": "place", "payload": payload}

    def ship(self, process: Process) -> None:
        """Places an order, and waits until it is shipped."""
        connection = http.client.HTTPConnection(process.address)
        request(connection, *self.next_order())

        deadline = time.monotonic() + 120
        query = {"filter": f"id == 'o-{self.placed}' && status == 'shipped'"}
        while not request(connection, "/v1/query/order_summary", query)["rows"]:
            require(time.monotonic() < deadline, "the order is not shipped")
            time.sleep(0.02)

    def ship_many(self, orders: int, per_second: int) -> None:
        """Places orders, and waits until the last one is shipped."""
        send_all(self.processes[0].address, [self.next_order() for _ in range(orders - 1)], per_second)
        self.ship(self.processes[0])

    def outage(self, with_server: bool) -> tuple[str, float]:
        """What the machine had, and the seconds that its failure has lasted."""
        time.sleep(SETTLE_SECONDS)
        owner = self.processes.index(wait_for_owner(self.processes))
        nth = random.randrange(SERVERS) if with_server else owner
        lost = [self.cluster.servers[nth], self.processes[nth]] if with_server else [self.processes[nth]]
        role = "the leader" if self.cluster.leader_of_journal() in lost else "the owner" if nth == owner else "a standby"

        began = time.monotonic()
        for process in lost:
            process.crash()
        self.ship(self.processes[nth - 1])
        seconds = time.monotonic() - began

        for process in lost:
            process.start()
        self.cluster.wait_until_healthy()
        wait_until_ready(self.processes)
        return role, seconds

    def takeovers(self) -> int:
        return int(json.loads(run(self.program, "partition", "ls", "--json", f"--broker={self.cluster.url}"))["takeovers"])


def fail(machines: Machines, rounds: int, with_server: bool) -> None:
    outages = [machines.outage(with_server) for _ in range(rounds)]
    print(f"median {statistics.median(seconds for _, seconds in outages):.1f} s")
    for role in sorted(dict(outages)):
        print(f"  with {role}:", *(f"{seconds:.1f}" for own, seconds in sorted(outages) if own == role))


def busy(machines: Machines, seconds: int) -> None:
    before = machines.takeovers()
    end = time.monotonic() + seconds
    while time.monotonic() < end:
        machines.ship(machines.processes[machines.placed % SERVERS])
        time.sleep(1)

    require(machines.takeovers() == before, "the owner has changed")
    print(f"no takeover in {seconds} s")


def cpu_ms(machines: Machines, work: Callable[[], None]) -> dict[str, float]:
    """The CPU time that our processes and the NATS servers use while `work` runs."""
    groups = {"our processes": machines.processes, "NATS servers": machines.cluster.servers}
    before = {name: sum(process.seconds() for process in group) for name, group in groups.items()}

    work()
    return {name: (sum(process.seconds() for process in group) - before[name]) * 1_000 for name, group in groups.items()}


def cost(machines: Machines, seconds: int) -> None:
    def report(title: str, used: dict[str, float], count: int) -> None:
        print(f"{title:<26}", ", ".join(f"{name} {ms / count:5.1f} ms" for name, ms in used.items()))

    time.sleep(SETTLE_SECONDS)
    report("a second without load", cpu_ms(machines, partial(time.sleep, seconds)), seconds)

    for per_second in ORDERS_PER_SECOND:
        orders = per_second * seconds
        used = cpu_ms(machines, partial(machines.ship_many, orders, per_second))
        report(f"an order, at {per_second} a second", used, orders)


if __name__ == "__main__":
    require(len(sys.argv) == 4, __doc__)
    measure = {
        "kill": lambda machines, rounds: fail(machines, rounds, with_server=False),
        "loss": lambda machines, rounds: fail(machines, rounds, with_server=True),
        "busy": busy,
        "cost": cost,
    }[sys.argv[2]]

    with tempfile.TemporaryDirectory() as folder, contextlib.ExitStack() as stack:
        top = Path(folder)
        shop = Machines(lambda name, *command: Process(stack, top / name, *command), top, Path(sys.argv[1]).resolve())
        measure(shop, int(sys.argv[3]))
        require_each_once(shop.services, shop.processes[0].address, shop.placed)
