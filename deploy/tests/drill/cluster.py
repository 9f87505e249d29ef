"""Three machines, each a network namespace with a NATS server and `cloudlysis serve all`. `cloudlysis setup` writes their files.

The clients and the service are on their switch, which has no way out.
"""

import contextlib
import http.client
import json
import os
import resource
import shutil
import signal
import subprocess
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

APPLICATION = Path(__file__).with_name("app")
SWITCH = "192.0.2.254"
MACHINES = range(3)
SERVERS = [f"nats-{machine}" for machine in MACHINES]
PROCESSES = [f"all-{machine}" for machine in MACHINES]
# A follower in a NATS cluster hears from its leader every second.
SILENCE_NS = 2_000_000_000
ROUTE_PORT, HTTP_PORT = 6222, 8080
# The exit code of a command that should be repeated later.
UNAVAILABLE = 6


class Broken(Exception):
    """The installation has not done what the manual says."""


def machine_of(name: str) -> int:
    return int(name.rsplit("-", 1)[1])


def address(name: str) -> str:
    return f"192.0.2.{machine_of(name) + 1}"


def until(what: str | Callable[[], str], look: Callable[[], Any], seconds: float = 120, pause: float = 0.2) -> Any:
    end = time.time() + seconds
    while not (found := look()):
        if time.time() > end:
            raise Broken(f"after {seconds} s: {what() if callable(what) else what}")
        time.sleep(pause)
    return found


def ip(words: str) -> None:
    subprocess.run(["ip", *words.split()], check=True)


def ended(child: subprocess.Popen[str], seconds: float = 240) -> tuple[int, str, str]:
    """Exit code, output and errors."""
    try:
        out, errors = child.communicate(timeout=seconds)
    except subprocess.TimeoutExpired as error:
        child.kill()
        raise Broken(f"{child.args!r} has not ended after {seconds} s: {child.communicate()}") from error
    return child.returncode, out, errors.strip()


class Cluster:
    def __init__(self, stack: contextlib.ExitStack, root: Path, program: Path, nats_server: Path) -> None:
        self.stack, self.root, self.program, self.nats_server = stack, root, program, nats_server
        self.children: dict[str, subprocess.Popen[bytes]] = {}

        machines = ",".join(map(address, SERVERS))
        subprocess.run(
            [program, "setup", APPLICATION, "--to", root / "setup", "--machines", machines], check=True, stdout=subprocess.DEVNULL
        )
        (root / "setup/node/secrets/bank").write_text("the key of the bank in the drill")
        self.variables = dict(line.split("=", 1) for line in (root / "setup/operator.env").read_text().split())
        for name in SERVERS:
            text = (root / f"setup/nats/{address(name)}.conf").read_text()
            (root / f"{name}.conf").write_text(text.replace("/data/nats", name).replace("127.0.0.1:8222", "0.0.0.0:8222"))

        # A bridge without an address of its own takes that of a port, and changes it when that port is cut off.
        ip("link set lo up")
        ip("link add hub address 02:00:00:00:00:01 up type bridge")
        ip(f"address add {SWITCH}/24 dev hub")
        for name in SERVERS:
            self.connect(name)
        stack.callback(lambda: self.kill(*self.children))

    def namespace(self, name: str) -> str:
        return f"cloudlysis-{os.getpid()}-{machine_of(name)}"

    def connect(self, name: str) -> None:
        namespace = self.namespace(name)
        ip(f"netns add {namespace}")
        self.stack.callback(ip, f"netns delete {namespace}")
        ip(f"link add port{machine_of(name)} up master hub type veth peer name eth0 netns {namespace}")
        for words in [f"address add {address(name)}/24 dev eth0", "link set eth0 up", "link set lo up"]:
            ip(f"-n {namespace} {words}")

    def cut(self, name: str, is_cut: bool) -> None:
        """The machine loses all others, and the clients."""
        ip(f"link set port{machine_of(name)} {'nomaster' if is_cut else 'master hub'}")

    def cut_between(self, one: str, other: str, is_cut: bool) -> None:
        """Two machines lose each other. The third one and the clients still reach both."""
        for name, lost in [(one, other), (other, one)]:
            change = "replace" if is_cut else "delete"
            ip(f"-n {self.namespace(name)} neighbour {change} {address(lost)} lladdr 02:00:00:00:00:99 dev eth0")

    def cut_port(self, name: str, port: int, is_cut: bool) -> None:
        """A machine loses the connections of one port to and from the other machines."""
        rule = f"-n {self.namespace(name)} rule {'add' if is_cut else 'delete'}"
        for other in {*map(address, SERVERS)} - {address(name)}:
            for side in ["sport", "dport"]:
                ip(f"{rule} to {other} ipproto tcp {side} {port} blackhole")

    def limit_files(self, is_full: bool, *names: str) -> None:
        """As on a full disk, every write to a file fails."""
        limit = 0 if is_full else resource.RLIM_INFINITY
        for name in names:
            if self.children[name].poll() is None:
                resource.prlimit(self.children[name].pid, resource.RLIMIT_FSIZE, (limit, resource.RLIM_INFINITY))

    def arguments(self, name: str) -> list[str | Path]:
        if name in SERVERS:
            return [self.nats_server, "--config", f"{name}.conf"]
        sizes = "--events-gib 1 --workflow-gib 1 --journal-gib 1"
        flags = f"--config setup/node/cloudlysis.toml --data {name} {sizes}"
        return [self.program, "serve", "all", "--app", "drill", *flags.split()]

    def start(self, *names: str) -> None:
        for name in names:
            with open(self.root / f"{name}.log", "a") as log:
                words = ["ip", "netns", "exec", self.namespace(name), *self.arguments(name)]
                # They inherit that Python ignores SIGXFSZ, so a write beyond `limit_files` fails like one to a full disk.
                self.children[name] = subprocess.Popen(
                    words, cwd=self.root, stdin=subprocess.DEVNULL, stdout=log, stderr=log, restore_signals=False
                )

    def signal(self, number: int, *names: str) -> None:
        for name in names:
            self.children[name].send_signal(number)

    def kill(self, *names: str) -> None:
        self.signal(signal.SIGKILL, *names)
        for name in names:
            self.children.pop(name).wait()

    def stop(self, *names: str) -> None:
        for name in names:
            self.stop_one(name)

    def stop_one(self, name: str) -> None:
        self.signal(signal.SIGTERM, name)
        until(f"{name} has not ended after SIGTERM", lambda: self.children[name].poll() is not None, 60, 0.05)
        if code := self.children.pop(name).wait():
            raise Broken(f"{name} has not drained: {self.last_words(name)} (exit code {code})")

    def wipe(self, *names: str) -> None:
        for name in names:
            shutil.rmtree(self.root / name)

    def last_words(self, name: str) -> str:
        return " ".join((self.root / f"{name}.log").read_text()[-400:].split())

    def ask(self, name: str, path: str, body: Any = None, headers: Any = None, seconds: float = 10) -> tuple[int, Any]:
        """Status and JSON. The status is 0 if there is no response."""
        link = http.client.HTTPConnection(address(name), 8222 if name in SERVERS else HTTP_PORT, timeout=seconds)
        headers = {"authorization": f"Bearer {self.variables['CLOUDLYSIS_TOKEN']}", **(headers or {})}
        try:
            text = body if body is None or isinstance(body, bytes) else json.dumps(body).encode()
            link.request("GET" if body is None else "POST", path, text, headers)
            response = link.getresponse()
            text = response.read()
            return response.status, json.loads(text) if text[:1] == b"{" else {}
        except (OSError, ValueError, http.client.HTTPException):
            return 0, {}
        finally:
            link.close()

    def probe(self, name: str) -> tuple[int, Any]:
        if (code := self.children[name].poll()) is not None:
            raise Broken(f"{name} has ended with {code}: {self.last_words(name)}")
        return self.ask(name, "/healthz" if name in SERVERS else "/ready", seconds=2)

    def wait_until_ready(self, name: str) -> None:
        until(lambda: f"{name} is not ready: {self.probe(name)}", lambda: self.probe(name)[0] == 200, 180)

    def ready(self, *names: str) -> None:
        for name in names:
            self.wait_until_ready(name)

    def roles(self, name: str) -> dict[int, str]:
        return {each["partition"]: each["role"] for each in self.ask(name, "/info", seconds=2)[1].get("partitions", [])}

    def owned(self, name: str) -> set[int]:
        return {number for number, role in self.roles(name).items() if role == "owner"}

    def events_at(self, server: str) -> dict[str, Any]:
        """What a NATS server says about its replica of the events."""
        accounts = self.ask(server, "/jsz?streams=true")[1].get("account_details", [])
        streams = [stream for account in accounts for stream in account.get("stream_detail", [])]
        return next((stream for stream in streams if stream["name"] == "AGGREGATE_EVENTS"), {})

    def has_caught_up(self, server: str) -> bool:
        report = self.ask(server, "/jsz?streams=true&consumers=true")[1]
        streams = [stream for account in report.get("account_details", []) for stream in account.get("stream_detail", [])]
        consumers = [consumer for stream in streams for consumer in stream.get("consumer_detail", [])]
        groups = [report.get("meta_cluster", {}), *(each.get("cluster", {}) for each in streams + consumers)]

        led = [group for group in groups if group.get("leader") == address(server)]
        followers = [follower for group in led for follower in group.get("replicas", [])]
        has_leaders = all(group.get("leader") for group in groups)
        return has_leaders and all(each.get("current") and each["active"] < SILENCE_NS for each in followers)

    def settle(self) -> set[int]:
        """Waits until the next failure is a single one. Returns the numbers of the partitions."""
        self.ready(*self.children)
        until("a NATS server has not caught up", lambda: all(map(self.has_caught_up, SERVERS)), 180, 0.5)

        def whole() -> set[int]:
            roles = [self.roles(name) for name in PROCESSES]
            numbers = {number for each in roles for number in each}
            is_whole = all(
                sorted(each.get(number, "") for each in roles) == ["owner", "standby", "standby"] for number in numbers
            )
            return numbers if is_whole else set()

        return set(until(lambda: f"the roles are {[self.roles(name) for name in PROCESSES]}", whole, 180))

    def command(self, *words: str, at: str = PROCESSES[0]) -> subprocess.Popen[str]:
        """`cloudlysis …` as an operator."""
        variables = {**os.environ, **self.variables, "CLOUDLYSIS_NODE": f"http://{address(at)}:{HTTP_PORT}"}
        pipes: dict[str, Any] = {"stdin": subprocess.DEVNULL, "stdout": subprocess.PIPE, "stderr": subprocess.PIPE}
        child = subprocess.Popen([self.program, *words], cwd=self.root, env=variables, text=True, **pipes)
        self.stack.callback(child.kill)
        return child

    def cli(self, *words: str, at: str = PROCESSES[0]) -> tuple[int, str, str]:
        return ended(self.command(*words, at=at))

    def succeed(self, *words: str, seconds: float = 60, at: str = PROCESSES[0]) -> str:
        """Repeats a command until it succeeds, and returns its output."""
        results: list[tuple[int, str, str]] = []

        def attempt() -> bool:
            results.append(self.cli(*words, at=at))
            return results[-1][0] == 0

        until(lambda: f"{' '.join(words)} fails: {results[-1]}", attempt, seconds, 1)
        return results[-1][1]

    def lines(self, *words: str, at: str = PROCESSES[0]) -> list[Any]:
        return [json.loads(line) for line in self.succeed(*words, "--json", at=at).splitlines() if line.startswith("{")]
