"""Fails the machines of a cluster while guests book rooms, and checks what the payment service has counted.

    python3 deploy/tests/drill.py PROGRAMS EARLIER_PROGRAMS FAILURES BOOKINGS

    one runner ─► three ─► upgrade each node ─► split ─► failures ─► move a tenant ─► failures ─► two runners ─► check

Each of three machines is a network namespace with a NATS server and a runner. The other nodes, the service and the guests are on
their switch, which has no way out. BOOKINGS of examples/booking are open at a time. This needs root. CI runs it
with small numbers; the full drill is `target/release target/release 50 2000`.
"""

import collections
import contextlib
import functools
import http.client
import http.server
import itertools
import json
import os
import random
import shutil
import signal
import statistics
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from pathlib import Path
from typing import Any

from project import ROOT, Failed, eventually, require, run

SWITCH = "192.0.2.254"
MACHINES = [f"192.0.2.{number}" for number in (1, 2, 3)]
BROKER = ",".join(f"nats://{address}:4222" for address in MACHINES)
TENANTS = ["acme", "globex", "umbrella", "wayne"]
FAILURES = ["kill", "freeze", "cut off", "wipe"]
# A follower in a NATS cluster hears from its leader every second.
SILENCE_NS = 2_000_000_000
# The ports on the switch.
SERVICE, GATEWAY, AGGREGATE, PROJECTION = 7070, 8080, 8081, 8082
# Booking has no at-most-once effect, so the drill adds one.
NOTICE = {
    "effects/notify.yaml": """
effect: notify
delivery: at_most_once
http: { method: POST, url: "${var:services}/notices", body: { order: = command.payload.booking } }
""",
    "sagas/notice.yaml": """
saga: notice
correlate: { booking.requested: event.aggregate_id }
starts_on: [booking.requested]
on_event:
  booking.requested: { work: [{ name: send, effect: { name: notify, payload: { booking: = event.aggregate_id } } }] }
  send.succeeded: { complete: true }
  send.failed: { complete: true }
""",
}


class Service(http.server.ThreadingHTTPServer):
    """Counts the requests for each path, booking and idempotency key."""

    request_queue_size = 1_024

    def __init__(self) -> None:
        super().__init__((SWITCH, SERVICE), Handler)
        self.lock = threading.Lock()
        self.keys: dict[tuple[str, str], collections.Counter[str]] = collections.defaultdict(collections.Counter)
        self.charged_at: dict[str, float] = {}

    def handle_error(self, *_: Any) -> None:
        """Killed runners break their connections."""


class Handler(http.server.BaseHTTPRequestHandler):
    server: Service
    protocol_version = "HTTP/1.1"

    def do_POST(self) -> None:
        booking = json.loads(self.rfile.read(int(self.headers["content-length"])))["order"]
        kind = self.path.rsplit("/", 1)[1]
        with self.server.lock:
            self.server.keys[kind, booking][self.headers["idempotency-key"]] += 1
            if kind == "charges":
                self.server.charged_at.setdefault(booking, time.monotonic())

        # So that calls are in flight at each failure.
        time.sleep(0.2)
        body = json.dumps({"id": booking}).encode()
        self.wfile.write(
            b"HTTP/1.1 201 Created\r\ncontent-type: application/json\r\ncontent-length: %d\r\n\r\n%s" % (len(body), body)
        )

    def log_message(self, *_: Any) -> None:
        """The log would only repeat the counts."""


def request(address: str, port: int, path: str, tenant: str = "", body: Any = None, key: str = "") -> tuple[int, Any]:
    """The status is 503 if there is no response."""
    connection = http.client.HTTPConnection(address, port, timeout=20 if tenant else 1)
    headers = {"x-tenant-id": tenant} | ({"idempotency-key": key} if key else {})
    try:
        connection.request("GET" if body is None else "POST", path, None if body is None else json.dumps(body), headers)
        response = connection.getresponse()
        return response.status, json.loads(response.read())
    except (OSError, http.client.HTTPException):
        return 503, {}
    finally:
        connection.close()


def send(path: str, tenant: str, body: Any, repeated: tuple[int, ...] = (503, 504)) -> int:
    """Repeats a request to the gateway until it is decided, as every client must."""

    def attempt() -> int:
        status, response = request(SWITCH, GATEWAY, path, tenant, body, key=path)
        require(status not in repeated, f"{path}: {response}")
        return status

    return eventually(attempt, 300)


class Guests:
    """Each books a room. Nine of ten confirm, at any time until shortly after their deadline."""

    def __init__(self, bookings: int, patience: float) -> None:
        self.pause, self.patience = 0.6 * patience / bookings, patience
        self.is_done = threading.Event()
        self.tenants: dict[str, str] = {}
        self.confirmed_at: dict[str, float] = {}
        self.stays: list[Future[None]] = []
        self.pool = ThreadPoolExecutor(2 * bookings)
        self.arrivals = threading.Thread(target=self.arrive, daemon=True)
        self.arrivals.start()

    def arrive(self) -> None:
        for number in itertools.takewhile(lambda _: not self.is_done.wait(self.pause), itertools.count()):
            self.tenants[f"b-{number}"] = TENANTS[number % len(TENANTS)]
            self.stays.append(self.pool.submit(self.stay, f"b-{number}", random.Random(number)))

    def stay(self, booking: str, chance: random.Random) -> None:
        tenant = self.tenants[booking]
        stay = {"guest": booking, "room": booking, "from": "2027-05-01", "to": "2027-05-03", "card": "4242"}
        for kind, command, payload in [("room", "open", {"price": "80.00"}), ("booking", "request", stay)]:
            status = send(f"/v1/commands/{kind}/{booking}", tenant, {"command": command, "payload": payload})
            require(status in (200, 202), f"{command} of {booking}: {status}")

        if chance.random() < 0.9:
            time.sleep(chance.uniform(0, 1.1 * self.patience))
            if send(f"/v1/signal/stay/{booking}/confirm", tenant, {}, repeated=(404, 503, 504)) in (200, 202):
                self.confirmed_at[booking] = time.monotonic()

    def finish(self) -> None:
        self.is_done.set()
        self.arrivals.join()
        for stay in self.stays:
            stay.result()


class Cluster:
    def __init__(self, stack: contextlib.ExitStack, folder: Path, programs: Path, patience: int) -> None:
        self.stack, self.folder, self.program = stack, folder, programs / "cloudlysis"
        self.processes: dict[str, subprocess.Popen[bytes]] = {}

        shutil.copytree(ROOT / "examples/booking", folder / "app")
        saga = folder / "app/sagas/stay.yaml"
        saga.write_text(saga.read_text().replace("after: 24h", f"after: {patience}s"))
        for name, text in NOTICE.items():
            (folder / "app" / name).write_text(text)
        (folder / "token").write_text(os.urandom(32).hex())

        # A bridge without an address of its own takes that of a port, and changes it when that port is cut off.
        bridge = "link add hub address 02:00:00:00:00:01 up type bridge"
        for command in ["link set lo up", bridge, f"address add {SWITCH}/24 dev hub"]:
            run("ip", *command.split())
        for machine in range(len(MACHINES)):
            self.connect(machine)

    def connect(self, machine: int) -> None:
        namespace = self.namespace(machine)
        run("ip", "netns", "add", namespace)
        self.stack.callback(run, "ip", "netns", "delete", namespace)
        run("ip", *f"link add port{machine} up master hub type veth peer name eth0 netns {namespace}".split())
        for command in [f"address add {MACHINES[machine]}/24 dev eth0", "link set eth0 up", "link set lo up"]:
            run("ip", "-n", namespace, *command.split())

    def namespace(self, machine: int) -> str:
        return f"cloudlysis-{os.getpid()}-{machine}"

    def arguments(self, name: str) -> list[Any]:
        kind, _, machine = name.partition("-")
        if kind == "nats":
            routes = json.dumps([f"nats://{address}:6222" for address in MACHINES])
            (self.folder / f"{name}.conf").write_text(
                f'server_name: {name}\nhttp_port: 8222\njetstream {{ store_dir: "{name}", sync_interval: always }}\n'
                f"cluster {{ name: booking, port: 6222, routes: {routes} }}\n"
            )
            return [run(ROOT / ".ci/nats-server").strip(), "-c", f"{name}.conf"]

        runners = ",".join(f"http://{address}:8083" for address in MACHINES)
        stored = f"--broker={BROKER} --data={name} --bootstrap --replicas=3 --events-gib=1 --workflow-gib=1"
        options = {
            "aggregate": f"{stored} --listen={SWITCH}:{AGGREGATE}",
            "projection": f"{stored} --listen={SWITCH}:{PROJECTION}",
            "gateway": f"--aggregate=http://{SWITCH}:{AGGREGATE} --projection=http://{SWITCH}:{PROJECTION} --runner={runners} "
            f"--listen={SWITCH}:{GATEWAY} --allow-unauthenticated --set=shutdown_delay_ms=0",
            "runner": f"{stored} --listen={MACHINES[int(machine or 0)]}:8083 --gateway=http://{SWITCH}:{GATEWAY} "
            "--journal=stream --journal-gib=1",
        }
        services = [f"--var=services=http://{SWITCH}:{SERVICE}", f"--var=services_host={SWITCH}:{SERVICE}"]
        return [self.program, "serve", kind, "app", *services, "--admin-token-file=token", *options[kind].split()]

    def start(self, *names: str) -> None:
        for name in names:
            machine = name.partition("-")[2]
            enter = ["ip", "netns", "exec", self.namespace(int(machine))] if machine else []
            with open(self.folder / f"{name}.log", "a") as log:
                process = subprocess.Popen([*enter, *self.arguments(name)], stdout=log, stderr=log, cwd=self.folder)
            self.processes[name] = self.stack.enter_context(process)
            self.stack.callback(process.kill)

    def stop(self, name: str) -> None:
        process = self.processes.pop(name)
        process.terminate()
        require(process.wait(60) == 0, f"{name} has not drained")

    def cloudlysis(self, *words: str) -> str:
        return run(self.program, *words, env={"CLOUDLYSIS_BROKER": BROKER, "CLOUDLYSIS_TOKEN_FILE": str(self.folder / "token")})

    def require_ready(self, name: str) -> None:
        if self.processes[name].poll() is not None:
            raise RuntimeError(f"{name} has ended")

        kind, _, machine = name.partition("-")
        port = {"aggregate": AGGREGATE, "projection": PROJECTION, "gateway": GATEWAY, "runner": 8083, "nats": 8222}[kind]
        status, body = request(MACHINES[int(machine)] if machine else SWITCH, port, "/healthz" if kind == "nats" else "/ready")
        require(status == 200, f"{name}: {body}")

    def wait_until_healthy(self) -> None:
        for name in self.processes:
            eventually(functools.partial(self.require_ready, name), 300)

    def require_replicas(self) -> None:
        """A NATS server that comes back is healthy before it has caught up. Three servers tolerate only one failure at a time."""
        for machine, address in enumerate(MACHINES):
            report = request(address, 8222, "/jsz?streams=true&consumers=true")[1]
            streams = [stream for account in report.get("account_details", []) for stream in account.get("stream_detail", [])]
            consumers = [consumer for stream in streams for consumer in stream.get("consumer_detail", [])]
            groups = [report.get("meta_cluster", {}), *(each.get("cluster", {}) for each in streams + consumers)]

            require(all(group.get("leader") for group in groups), f"nats-{machine} lacks a leader")
            led = [group for group in groups if group["leader"] == f"nats-{machine}"]
            followers = [follower for group in led for follower in group.get("replicas", [])]
            require(all(each["current"] and each["active"] < SILENCE_NS for each in followers), f"one is behind: {followers}")

    def owned(self, machine: int) -> set[int]:
        """The partitions that a machine owns, if its runner is ready."""
        partitions = request(MACHINES[machine], 8083, "/info")[1].get("partitions", [])
        owned = {partition["partition"] for partition in partitions if partition["role"] == "owner"}
        return owned if request(MACHINES[machine], 8083, "/ready")[0] == 200 else set()

    @contextlib.contextmanager
    def failed(self, machine: int, failure: str) -> Iterator[None]:
        names = [f"nats-{machine}", f"runner-{machine}"]
        if failure == "cut off":
            run("ip", "link", "set", f"port{machine}", "nomaster")
            yield
            run("ip", "link", "set", f"port{machine}", "master", "hub")
            return

        for name in names:
            self.processes[name].send_signal(signal.SIGSTOP if failure == "freeze" else signal.SIGKILL)
        yield
        for name in names:
            if failure == "freeze":
                self.processes[name].send_signal(signal.SIGCONT)
                continue

            self.processes[name].wait()
            if failure == "wipe":
                shutil.rmtree(self.folder / name)
            self.start(name)

    def largest_owner(self, partitions: int) -> int:
        counts = [len(self.owned(machine)) for machine in range(len(MACHINES))]
        require(sum(counts) == partitions, f"the machines own {counts} partitions")
        return counts.index(max(counts))

    def fail_an_owner(self, failure: str, partitions: int) -> float:
        """Returns the seconds until the other machines own all partitions, and are ready."""
        machines = range(len(MACHINES))
        machine = eventually(functools.partial(self.largest_owner, partitions))
        time_of_day = time.strftime("%T", time.gmtime())
        with self.failed(machine, failure):
            began = time.monotonic()
            others = [other for other in machines if other != machine]
            eventually(lambda: require(sum(len(self.owned(other)) for other in others) == partitions, "no takeover"))
            seconds = time.monotonic() - began

        self.wait_until_healthy()
        eventually(self.require_replicas, 300)
        print(f"{time_of_day} {failure} machine {machine}: {seconds:.1f} s", flush=True)
        return seconds


def final_status(booking: str, tenant: str) -> str:
    def read() -> str:
        status, row = request(SWITCH, GATEWAY, f"/v1/query/guests/{booking}", tenant)
        require(status == 200 and row["row"]["bookings"][booking]["status"] != "requested", f"{booking} is open: {row}")
        return str(row["row"]["bookings"][booking]["status"])

    return eventually(read, 300)


def check(cluster: Cluster, service: Service, guests: Guests) -> None:
    def parked_notices(tenant: str) -> int:
        listed = cluster.cloudlysis(
            "effect", "ls", "--stage=parked", f"--tenant={tenant}", "--json", f"--node=http://{SWITCH}:{GATEWAY}"
        )
        effects = [json.loads(line) for line in listed.splitlines()]
        require(all(effect["effect"] == "notify" for effect in effects), f"another effect needs a decision: {effects}")
        return len(effects)

    def require_calls(booking: str, status: str) -> None:
        keys = [len(service.keys[kind, booking]) for kind in ["charges", "refunds"]]
        require(keys == [1, int(status == "cancelled")], f"{booking} is {status}, with {keys} charges and refunds")

    statuses = {booking: final_status(booking, tenant) for booking, tenant in guests.tenants.items()}
    for booking, status in statuses.items():
        eventually(functools.partial(require_calls, booking, status), 60)
        require(service.keys["notices", booking].total() <= 1, f"{booking} has got its notice twice")

        # The deadline is set after the charge.
        was_in_time = guests.confirmed_at.get(booking, float("inf")) < service.charged_at[booking] + guests.patience
        require(status == "confirmed" or not was_in_time, f"the deadline of {booking} has overtaken its confirmation")

    parked = sum(parked_notices(tenant) for tenant in TENANTS)
    missing = sum(not service.keys["notices", booking] for booking in statuses)
    require(missing <= parked, f"{missing} notices are missing, but only {parked} are parked")

    repeated = sum(keys.total() - len(keys) for keys in service.keys.values())
    print(f"{dict(collections.Counter(statuses.values()))}; {repeated} calls repeated with their key; {parked} notices parked")


def drill(cluster: Cluster, programs: Path, failures: int, bookings: int, patience: int) -> None:
    service = Service()
    threading.Thread(target=service.serve_forever, daemon=True).start()
    cluster.start("nats-0", "nats-1", "nats-2")
    cluster.wait_until_healthy()
    cluster.start("aggregate", "projection", "gateway", "runner-0")
    cluster.wait_until_healthy()

    guests = Guests(bookings, patience)
    cluster.start("runner-1", "runner-2")
    cluster.wait_until_healthy()

    cluster.program = programs / "cloudlysis"
    for name in ["projection", "runner-0", "runner-1", "runner-2", "aggregate", "gateway"]:
        cluster.stop(name)
        cluster.start(name)
        cluster.wait_until_healthy()

    seconds = []
    kinds = itertools.cycle(FAILURES)
    for partitions, words in [(2, ["partition", "split", "0"]), (3, ["tenant", "move", "acme"])]:
        print(cluster.cloudlysis(*words), end="")
        cluster.wait_until_healthy()
        seconds += [cluster.fail_an_owner(next(kinds), partitions) for _ in range(failures // 2)]

    cluster.stop("runner-2")
    guests.finish()
    check(cluster, service, guests)
    print(f"{len(seconds)} failures: ready after {statistics.median(seconds):.1f} s, at most {max(seconds):.1f} s")


def main(programs: Path, earlier: Path, failures: int, bookings: int) -> None:
    patience = max(15, bookings // 4)
    with tempfile.TemporaryDirectory() as folder, contextlib.ExitStack() as stack:
        try:
            drill(Cluster(stack, Path(folder), earlier, patience), programs, failures, bookings, patience)
        except (Failed, RuntimeError) as error:
            for log in sorted(Path(folder).glob("*.log")):
                print(f"--- {log.name}\n{log.read_text()[-2_000:]}")
            print(error, flush=True)

            # The threads of the guests would keep the process.
            stack.close()
            shutil.rmtree(folder)
            os._exit(1)


if __name__ == "__main__":
    require(len(sys.argv) == 5, __doc__)
    if "DRILL_HAS_NAMESPACE" not in os.environ:
        os.execvpe("unshare", ["unshare", "--net", sys.executable, *sys.argv], {**os.environ, "DRILL_HAS_NAMESPACE": "1"})
    main(Path(sys.argv[1]).resolve(), Path(sys.argv[2]).resolve(), int(sys.argv[3]), int(sys.argv[4]))
