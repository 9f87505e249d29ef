"""Measures the figures of docs/operations/sizing.md. It is no test, and needs optimised programs and a quiet machine.

    python3 deploy/tests/sizing.py PROGRAMS orders COUNT PER_SECOND     the nodes of the shop, on a real NATS server
    python3 deploy/tests/sizing.py PROGRAMS broker COUNT                the built-in NATS server, started after a crash

PROGRAMS is target/release, or a folder that deploy/build has filled.
"""

import contextlib
import http.client
import json
import os
import re
import socket
import subprocess
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from project import ROOT, eventually, require, run

CLIENTS, PRODUCTS = 16, 1_000
EVENTS_PER_AGGREGATE, EVENT_BYTES = 4, 400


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

    def disk_bytes(self):
        return int(run("du", "-sB1", self.folder).split()[0])


def request(connection, path, body=None):
    connection.request("POST" if body else "GET", path, body and json.dumps(body), {"x-tenant-id": "acme"})
    answer = connection.getresponse()
    text = answer.read()
    require(answer.status < 300, text)
    return json.loads(text)


def send_all(gateway, commands, per_second):
    began = time.monotonic()

    def client(first):
        connection = http.client.HTTPConnection(gateway)
        for number in range(first, len(commands), CLIENTS):
            time.sleep(max(0, began + number / per_second - time.monotonic()))
            request(connection, *commands[number])

    with ThreadPoolExecutor(CLIENTS) as pool:
        list(pool.map(client, range(CLIENTS)))


def orders(start, programs, count, per_second):
    nats = start("nats", run(ROOT / ".ci/nats-server").strip(), "-js", "-sd", ".", "-a", "127.0.0.1", "-p", "-1")
    services = start("services", programs / "shop-services", "--listen=127.0.0.1:0").address
    shop = [ROOT / "examples/shop", f"--var=services=http://{services}", f"--var=services_host={services}"]
    stored = [f"--broker=nats://{nats.address}", "--data=.", "--bootstrap", "--set=events_gib=2", "--set=workflow_gib=1"]
    # The runner and the gateway each need the address of the other.
    with socket.create_server(("127.0.0.1", 0)) as free:
        gateway = f"127.0.0.1:{free.getsockname()[1]}"
    nodes = {}

    def serve(kind, *options, listen="127.0.0.1:0"):
        nodes[kind] = start(kind, programs / "cloudlysis", "serve", kind, *shop, f"--listen={listen}", *options)

    serve("aggregate", *stored)
    serve("projection", *stored)
    serve("runner", *stored, f"--gateway=http://{gateway}")
    serve("gateway", *[f"--{kind}=http://{node.address}" for kind, node in nodes.items()], listen=gateway)
    for node in nodes.values():
        run(programs / "cloudlysis", "health", "--ready", "--wait=60", f"--node=http://{node.address}")
    nodes["nats"] = nats

    add = {"command": "add", "payload": {"qty": count}}
    send_all(gateway, [(f"/v1/commands/stock/s-{number}", add) for number in range(PRODUCTS)], per_second)
    before = {kind: (node.seconds(), node.disk_bytes()) for kind, node in nodes.items()}
    began, place = time.monotonic(), lambda sku: {"command": "place", "payload": {"sku": sku, "qty": 1, "cents": 900}}
    send_all(gateway, [(f"/v1/commands/order/o-{n}", place(f"s-{n % PRODUCTS}")) for n in range(count)], per_second)

    def all_shipped():
        query = {"filter": "status == 'shipped'", "count": True, "limit": 1}
        require(request(http.client.HTTPConnection(gateway), "/v1/query/order_summary", query)["count"] == count, "not shipped")

    eventually(all_shipped, 3_600)
    print(f"{count / (time.monotonic() - began):.0f} orders a second")
    for kind, node in nodes.items():
        ms, disk = (node.seconds() - before[kind][0]) * 1_000 / count, (node.disk_bytes() - before[kind][1]) // count
        print(f"{kind:<11} {ms:5.2f} ms and {disk:5} bytes of disk for each order, {node.megabytes():4} MiB of memory")
    for kind in ["aggregate", "projection", "runner"]:
        nodes[kind].crash()
        began = time.monotonic()
        nodes[kind].start()
        run(programs / "cloudlysis", "health", "--ready", "--wait=600", f"--node=http://{nodes[kind].address}")
        print(f"{kind:<11} is ready {time.monotonic() - began:.1f} s after a crash")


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
        measure = {"orders": orders, "broker": broker}[sys.argv[2]]
        measure(
            lambda name, *command: Process(processes, Path(top) / name, *command),
            Path(sys.argv[1]).resolve(),
            *map(int, sys.argv[3:]),
        )
