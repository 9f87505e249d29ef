"""Measures the figures of docs/reference/measurements.md. It is no test, and needs optimised programs and a quiet machine.

    python3 deploy/tests/sizing.py PROGRAMS orders COUNT PER_SECOND     the nodes of the shop, on a real NATS server
    python3 deploy/tests/sizing.py PROGRAMS growth COUNT PER_SECOND     the same after 10,000 orders and after COUNT
    python3 deploy/tests/sizing.py PROGRAMS written COUNT PER_SECOND    the bytes that they write to their stores; needs strace
    python3 deploy/tests/sizing.py PROGRAMS rows COUNT                  a schedule that sends a command for each row
    python3 deploy/tests/sizing.py PROGRAMS broker COUNT                the built-in NATS server, started after a crash

PROGRAMS is target/release, or a folder that deploy/build has filled.
"""

import contextlib
import http.client
import json
import os
import re
import shutil
import socket
import statistics
import subprocess
import sys
import tempfile
import time
import uuid
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any, NamedTuple

from project import ROOT, Failed, eventually, require, run

CLIENTS, PRODUCTS = 16, 1_000
EVENTS_PER_AGGREGATE, EVENT_BYTES = 4, 400
STORED = ["aggregate", "projection", "runner"]
STREAMS = ["AGGREGATE_EVENTS", "WORKFLOW_COMMANDS", "WORKFLOW_EVENTS"]
# `growth` compares with a shop of this many orders. No figure may grow by more than the factor.
SAMPLE, GROWTH_MAX = 10_000, 1.5
# Open orders need memory, so two shops can be compared only if they have the same backlog.
OPEN_MAX = 2_000
PAGE_BYTES = 4096
ATTEMPTS_MAX = 1_200


class Process:
    """A program that prints its address."""

    def __init__(self, stack, folder, *command):
        self.stack, self.folder, self.command = stack, folder, command
        folder.mkdir()
        self.start()

    def start(self):
        log = self.folder.with_suffix(".log")
        with open(log, "w") as out:
            self.process = self.stack.enter_context(subprocess.Popen(self.command, stdout=out, stderr=out, cwd=self.folder))
        self.stack.callback(self.process.kill)
        while not (found := re.search(r"(?:   \w+://|connections on )(127\.0\.0\.1:\d+)", log.read_text())):
            require(self.process.poll() is None, log.read_text())
            time.sleep(0.01)
        self.address = found[1]

    def crash(self):
        self.process.kill()
        self.process.wait()

    def seconds(self):
        fields = Path(f"/proc/{self.process.pid}/stat").read_text().rsplit(")", 1)[1].split()
        return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")

    def megabytes(self):
        """Without mapped files, which the system can evict."""
        return int(re.search(r"RssAnon:\s+(\d+)", Path(f"/proc/{self.process.pid}/status").read_text())[1]) // 1024

    def disk_bytes(self, part: str = ".") -> int:
        return int(run("du", "-sB1", self.folder / part).split()[0])


def request(connection: http.client.HTTPConnection, path: str, body: dict[str, Any] | None = None) -> Any:
    """Repeats the request after 503, 504 and a closed connection, as every client must."""
    headers = {"x-tenant-id": "acme", "idempotency-key": str(uuid.uuid4())}
    for _ in range(ATTEMPTS_MAX):
        try:
            connection.request("POST" if body else "GET", path, body and json.dumps(body), headers)
            response = connection.getresponse()
            text = response.read()
        except ConnectionError as error:
            connection.close()
            reason = str(error)
        else:
            if response.status not in (503, 504):
                require(response.status < 300, text)
                return json.loads(text)
            reason = json.loads(text)["detail"]

        print(f"{path} is repeated: {reason}", file=sys.stderr)
        time.sleep(0.1)

    raise Failed(f"{path} has failed {ATTEMPTS_MAX} times")


def send_all(gateway, commands, per_second):
    began = time.monotonic()

    def client(first):
        connection = http.client.HTTPConnection(gateway)
        for number in range(first, len(commands), CLIENTS):
            time.sleep(max(0, began + number / per_second - time.monotonic()))
            request(connection, *commands[number])

    with ThreadPoolExecutor(CLIENTS) as pool:
        list(pool.map(client, range(CLIENTS)))


def free_addresses(count: int) -> list[str]:
    with contextlib.ExitStack() as stack:
        servers = [stack.enter_context(socket.create_server(("127.0.0.1", 0))) for _ in range(count)]
        return [f"127.0.0.1:{server.getsockname()[1]}" for server in servers]


def start_nodes(start: Callable[..., Process], program: Path, app: list[Any], stored: list[str]) -> dict[str, Process]:
    """`app` has the arguments of all nodes, and `stored` those of the nodes with a store."""
    # The nodes need each other's addresses, which must stay the same after a crash.
    addresses = dict(zip([*STORED, "gateway"], free_addresses(4), strict=True))
    options = {
        "aggregate": stored,
        "projection": stored,
        "runner": [*stored, f"--gateway=http://{addresses['gateway']}"],
        "gateway": [f"--{kind}=http://{addresses[kind]}" for kind in STORED],
    }
    return {kind: start(kind, program, "serve", kind, *app, f"--listen={addresses[kind]}", *options[kind]) for kind in options}


class Cost(NamedTuple):
    cpu_ms: float
    disk_bytes: int
    memory_mib: int


class Shop:
    """The example shop as separate nodes, with enough stock and space for `count` orders."""

    def __init__(self, start: Callable[..., Process], programs: Path, count: int) -> None:
        self.program, self.placed = programs / "cloudlysis", 0
        self.nats = start("nats", run(ROOT / ".ci/nats-server").strip(), "-js", "-sd", ".", "-a", "127.0.0.1", "-p", "-1")
        services = start("services", programs / "shop-services", "--listen=127.0.0.1:0").address
        shop = [ROOT / "examples/shop", f"--var=services=http://{services}", f"--var=services_host={services}"]
        sizes = [f"--events-gib={2 + count // 150_000}", f"--workflow-gib={1 + count // 800_000}"]
        stored = [f"--broker=nats://{self.nats.address}", "--data=.", "--bootstrap", *sizes]

        self.nodes = start_nodes(start, self.program, shop, stored)
        self.gateway = self.nodes["gateway"].address
        for kind in self.nodes:
            self.wait_until_ready(kind)

        add = {"command": "add", "payload": {"qty": count}}
        send_all(self.gateway, [(f"/v1/commands/stock/s-{number}", add) for number in range(PRODUCTS)], 1_000)

    def wait_until_ready(self, kind: str) -> None:
        run(self.program, "health", "--ready", "--wait=600", f"--node=http://{self.nodes[kind].address}")

    def place(self, count: int, per_second: int) -> None:
        """Places orders, and waits until they are shipped."""
        for first in range(0, count, OPEN_MAX):
            numbers = range(self.placed, self.placed + min(OPEN_MAX, count - first))
            payloads = {n: {"sku": f"s-{n % PRODUCTS}", "qty": 1, "cents": 900} for n in numbers}
            commands = [
                (f"/v1/commands/order/o-{n}", {"command": "place", "payload": payload}) for n, payload in payloads.items()
            ]
            send_all(self.gateway, commands, per_second)
            self.placed = numbers.stop
            eventually(self.require_shipped, 3_600)

    def require_shipped(self) -> None:
        for status in ["placed", "paid"]:
            query = {"filter": f"status == '{status}'", "limit": 1}
            require(not request(http.client.HTTPConnection(self.gateway), "/v1/query/order_summary", query)["rows"], status)
        last = request(http.client.HTTPConnection(self.gateway), f"/v1/query/order_summary/o-{self.placed - 1}")
        require("shipped" in json.dumps(last), last)

    def stream_bytes(self) -> dict[str, int]:
        """The blocks of messages and the index of subjects. The server writes that index only from time to time."""
        sizes = {}
        for stream in STREAMS:
            folder = self.nats.folder / "jetstream/$G/streams" / stream / "msgs"
            for part, files in [("messages", "*.blk"), ("index", "index.db")]:
                sizes[f"{stream} {part}"] = sum(file.stat().st_blocks * 512 for file in folder.glob(files))
        return sizes

    def costs(self, count: int, per_second: int) -> dict[str, Cost]:
        """Places orders. Returns the CPU time and the disk space for each, and the memory afterwards."""
        processes = {**self.nodes, "nats": self.nats}
        before = {kind: (process.seconds(), process.disk_bytes()) for kind, process in processes.items()}
        began = time.monotonic()
        self.place(count, per_second)
        lines = [f"{count / (time.monotonic() - began):.0f} orders a second, up to order {self.placed}"]

        costs = {}
        for kind, process in processes.items():
            seconds, disk = before[kind]
            cost = Cost(
                (process.seconds() - seconds) * 1_000 / count, (process.disk_bytes() - disk) // count, process.megabytes()
            )
            lines.append(f"{kind:<11} {cost.cpu_ms:5.2f} ms and {cost.disk_bytes:5} bytes an order, {cost.memory_mib:4} MiB")
            costs[kind] = cost

        print("\n".join(lines))
        return costs

    def restart_seconds(self, kind: str) -> float:
        self.nodes[kind].crash()
        began = time.monotonic()
        self.nodes[kind].start()
        self.wait_until_ready(kind)
        seconds = time.monotonic() - began
        print(f"{kind:<11} is ready {seconds:.2f} s after a crash")
        return seconds


def orders(start: Callable[..., Process], programs: Path, count: int, per_second: int) -> None:
    shop = Shop(start, programs, count + SAMPLE)
    # The first orders fill the journals, and the blocks of the streams that are not compressed yet.
    shop.place(SAMPLE, per_second)
    before = shop.stream_bytes()
    shop.costs(count, per_second)

    for stream, size in shop.stream_bytes().items():
        print(f"{stream:<27} {(size - before[stream]) // count:5} bytes of disk for each order")
    for kind in STORED:
        shop.restart_seconds(kind)


def growth(start: Callable[..., Process], programs: Path, count: int, per_second: int) -> None:
    """Compares an old shop with a new one. Both are measured at the same time, because the speed of a machine changes."""
    require(count > SAMPLE, f"COUNT must be more than {SAMPLE}")
    old = Shop(start, programs, count)
    old.costs(count - SAMPLE // 2, per_second)
    for stream, size in old.stream_bytes().items():
        print(f"{stream:<27} {size // old.placed:5} bytes of disk for each order")

    new = Shop(lambda name, *command: start(f"new-{name}", *command), programs, count)
    new.place(SAMPLE // 2, per_second)

    # Both must keep up with the rate, because the cost of an order depends on it.
    with ThreadPoolExecutor() as pool:
        old_costs, new_costs = pool.map(lambda shop: shop.costs(SAMPLE // 2, 80), [old, new])

    ratios = {f"CPU time of the {kind}": old_costs[kind].cpu_ms / new_costs[kind].cpu_ms for kind in old.nodes}
    ratios |= {f"memory of the {kind}": old_costs[kind].memory_mib / new_costs[kind].memory_mib for kind in old.nodes}
    for kind in STORED:
        restarts = [old.restart_seconds(kind) / new.restart_seconds(kind) for _ in range(5)]
        ratios[f"restart of the {kind}"] = statistics.median(restarts)

    for name, ratio in ratios.items():
        print(f"{name:<27} {ratio:4.2f} times that at {SAMPLE} orders")
    require(max(ratios.values()) <= GROWTH_MAX, f"a figure has grown to more than {GROWTH_MAX} times")


def written_pages(trace: str) -> int:
    """The pages of store files that the calls in a trace have touched. An offset is known only for `pwrite64`."""
    pages = 0
    for call, offset, size in re.findall(r"(\w+)\(\d+<[^>]*/(?:data\.mdb|journal)>.*, (\d+)\) += (\d+)$", trace, re.MULTILINE):
        start = int(offset) % PAGE_BYTES if call == "pwrite64" else 0
        pages += -(-(start + int(size)) // PAGE_BYTES)
    return pages


def written(start: Callable[..., Process], programs: Path, count: int, per_second: int) -> None:
    shop = Shop(start, programs, count + 2_000)
    shop.place(2_000, 200)

    with tempfile.TemporaryDirectory() as traces:
        strace = ["strace", "-ff", "-y", "-s0", "-qq", "-e", "trace=write,writev,pwrite64,pwritev"]
        tracers = [
            subprocess.Popen([*strace, "-o", f"{traces}/{kind}", "-p", str(shop.nodes[kind].process.pid)]) for kind in STORED
        ]
        try:
            shop.place(count, per_second)
        finally:
            for tracer in tracers:
                tracer.terminate()
                tracer.wait()

        for kind in STORED:
            pages = sum(written_pages(trace.read_text()) for trace in Path(traces).glob(f"{kind}.*"))
            print(f"{kind:<11} writes {pages * PAGE_BYTES // count // 1_000:4} kB for each order")


def rows(start: Callable[..., Process], programs: Path, count: int) -> None:
    program = programs / "cloudlysis"
    server = start("broker", program, "serve", "broker", "--listen=127.0.0.1:0", "--data=.")

    # Each invoice is overdue at once.
    app = shutil.copytree(ROOT / "examples/recipes/each-row", server.folder.with_name("app"))
    invoice = app / "aggregates/invoice.yaml"
    invoice.write_text(invoice.read_text().replace("+ duration", "- duration"))

    stored = [f"--broker=nats://{server.address}", "--data=.", "--bootstrap", "--events-gib=2", "--workflow-gib=1"]
    nodes = start_nodes(start, program, [app], stored)
    for node in nodes.values():
        run(program, "health", "--ready", "--wait=60", f"--node=http://{node.address}")

    def cli(*words: str | Path) -> str:
        return run(program, *words, f"--node=http://{nodes['gateway'].address}")

    invoices = app.with_name("invoices.jsonl")
    invoices.write_text("".join(f'{{"id": "i-{number}"}}\n' for number in range(count)))
    cli("command", "invoice", "issue", "--from", invoices)

    memory = [nodes["runner"].megabytes()]
    began = time.monotonic()
    cli("schedule", "trigger", "reminders", "--reason=measurement")
    while "completed" not in cli("saga", "ls"):
        require(time.monotonic() < began + 3_600, "the run does not end")
        memory.append(nodes["runner"].megabytes())
        time.sleep(0.5)

    print(f"{count} commands in {time.monotonic() - began:.0f} s; the runner grows from {memory[0]} to {max(memory)} MiB")
    instance = json.loads(cli("saga", "ls", "--json"))
    shown = json.loads(cli("saga", "show", "reminders", instance["correlation"], "--json"))
    require(shown["works"][0]["rows"]["accepted"] == count, shown)


def broker(start, programs, count):
    server = start("broker", programs / "cloudlysis", "serve", "broker", "--listen=127.0.0.1:0", "--data=.")

    def connect():
        host, port = server.address.split(":")
        stream = socket.create_connection((host, int(port))).makefile("rwb")
        stream.write(b'CONNECT {"verbose": false, "headers": true}\r\nSUB answer 1\r\n')
        return stream

    def ask(stream, subject, body=""):
        stream.write(f"PUB {subject} answer {len(body)}\r\n{body}\r\n".encode())
        stream.flush()
        while not (line := stream.readline()).startswith(b"MSG"):
            require(line, "the server has closed the connection")
            stream.write(b"PONG\r\n" if line.startswith(b"PING") else b"")
        return json.loads(stream.readline())

    stream, payload = connect(), "x" * EVENT_BYTES
    ask(stream, "$JS.API.STREAM.CREATE.EVENTS", '{"name": "EVENTS", "subjects": ["tenant.>"], "duplicate_window": 1000000000}')
    for number in range(count):
        subject, head = (
            f"tenant.acme.aggregate.order.o-{number // EVENTS_PER_AGGREGATE}",
            f"NATS/1.0\r\nNats-Msg-Id: {number:036}\r\n\r\n",
        )
        if number % 1_000 == 999:
            ask(stream, subject, payload)
        else:
            stream.write(f"HPUB {subject} {len(head)} {len(head) + EVENT_BYTES}\r\n{head}{payload}\r\n".encode())
    require(ask(stream, "$JS.API.STREAM.INFO.EVENTS")["state"]["messages"] == count, "COUNT must be a multiple of 1000")
    server.crash()
    began = time.monotonic()
    server.start()
    require(ask(connect(), "$JS.API.STREAM.INFO.EVENTS")["state"]["messages"] == count, "messages are lost")
    print(f"{time.monotonic() - began:.1f} s, {server.megabytes()} MiB of memory, {server.disk_bytes() >> 20} MiB of disk")


if __name__ == "__main__":
    require(len(sys.argv) > 3, __doc__)
    with tempfile.TemporaryDirectory() as top, contextlib.ExitStack() as processes:
        measure = {"orders": orders, "growth": growth, "written": written, "rows": rows, "broker": broker}[sys.argv[2]]
        measure(
            lambda name, *command: Process(processes, Path(top) / name, *command),
            Path(sys.argv[1]).resolve(),
            *map(int, sys.argv[3:]),
        )
