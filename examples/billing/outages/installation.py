"""A broker, four nodes with access rules, and two workers, each in a process of its own."""

import json
import os
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path
from typing import Any

APP = Path(__file__).resolve().parent.parent
SECRETS = APP / "dev-secrets"
CLOUDLYSIS = os.environ.get("CLOUDLYSIS", str(APP.parent.parent / "target/debug/cloudlysis"))
ROLES = ("node", "sales", "pdf_worker", "operator")
SERVERS = ("broker", "aggregate", "projection", "runner", "gateway")
WORKERS = ("worker-1", "worker-2")
WAIT_SECONDS_MAX = 300


class Installation:
    def __init__(self, folder: Path, cleanup: ExitStack) -> None:
        """Starts nothing yet. `cleanup` ends all processes."""
        self.folder = folder
        self._cleanup = cleanup
        self._addresses = {name: self._reserve_address() for name in SERVERS}
        self._variables: list[str] = []
        self._processes: dict[str, subprocess.Popen[bytes]] = {}
        self.gateway = self._url("gateway")

        for name in ("keys", "logs", "data", "pdfs"):
            (folder / name).mkdir()
        self._write_grants()

    def key(self, role: str) -> str:
        return self._key_file(role).read_text().strip()

    def start_all(self, variables: dict[str, str]) -> None:
        self._variables = [f"--var={name}={value}" for name, value in variables.items()]
        for name in SERVERS + WORKERS:
            self.start(name)

    def start(self, name: str) -> None:
        environment = os.environ.copy()
        if name in WORKERS:
            environment |= {"CLOUDLYSIS_URL": self.gateway, "CLOUDLYSIS_TOKEN": self.key("pdf_worker")}

        with self._log(name).open("ab") as log:
            process = subprocess.Popen(self._command(name), cwd=APP, env=environment, stdout=log, stderr=log)
        self._cleanup.callback(process.wait)
        self._cleanup.callback(process.kill)
        self._processes[name] = process

    def freeze(self, name: str) -> None:
        self._processes[name].send_signal(signal.SIGSTOP)

    def kill(self, name: str) -> None:
        process = self._processes.pop(name)
        process.kill()
        process.wait()

    def until(self, what: str, condition: Callable[[], bool]) -> None:
        """Fails if the time is over, or if a process has ended by itself."""
        deadline = time.monotonic() + WAIT_SECONDS_MAX
        while not condition():
            ended = [name for name, process in self._processes.items() if process.poll() is not None]
            if ended or time.monotonic() > deadline:
                logs = "".join(f"\n== {name}\n{self._log(name).read_text()[-2000:]}" for name in ended or self._processes)
                raise AssertionError(f"while waiting until {what}, {ended or 'the time'} ended{logs}")
            time.sleep(0.1)

    def ask(self, *arguments: str) -> list[Any]:
        """Runs a command of an operator, and returns the objects that it prints."""
        output = run(*arguments, "--json", f"--node={self.gateway}", f"--token-file={self._key_file('operator')}")
        return [json.loads(line) for line in output.splitlines()]

    def _command(self, name: str) -> list[str]:
        if name in WORKERS:
            return [sys.executable, "-m", "worker", f"--out={self.folder / 'pdfs'}"]

        serve = [CLOUDLYSIS, "serve", name, f"--listen={self._addresses[name]}"]
        data = f"--data={self.folder / 'data' / name}"
        if name == "broker":
            return [*serve, data]

        stores = [data, f"--broker=nats://{self._addresses['broker']}"]
        secrets = f"--secrets-dir={SECRETS}"
        nodes = [f"--{node}={self._url(node)}" for node in ("aggregate", "projection", "runner")]
        options = {
            "aggregate": [*stores, "--bootstrap", "--events-gib=1", "--workflow-gib=1"],
            "projection": stores,
            "runner": [*stores, secrets, f"--gateway={self.gateway}", f"--gateway-key-file={self._key_file('node')}"],
            "gateway": [*nodes, secrets, f"--access={self.folder / 'grants.yaml'}"],
        }
        return [*serve, str(APP), *self._variables, *options[name]]

    def _write_grants(self) -> None:
        """Each role has one API key, with the name of the role."""
        grants = [f"  - {{ key: {role}, roles: [{role}], tenants: all }}" for role in ROLES]
        keys = [run("key", "new", role, f"--out={self._key_file(role)}").rstrip() for role in ROLES]
        (self.folder / "grants.yaml").write_text("\n".join(["grants:", *grants, "keys:", *keys, ""]))

    def _reserve_address(self) -> str:
        """The socket never listens. It keeps the port for a server, also while that is restarted."""
        reservation = self._cleanup.enter_context(socket.socket())
        reservation.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        reservation.bind(("127.0.0.1", 0))
        return f"127.0.0.1:{reservation.getsockname()[1]}"

    def _url(self, name: str) -> str:
        return f"http://{self._addresses[name]}"

    def _key_file(self, role: str) -> Path:
        return self.folder / "keys" / role

    def _log(self, name: str) -> Path:
        return self.folder / "logs" / name


def run(*arguments: str) -> str:
    done = subprocess.run([CLOUDLYSIS, *arguments], capture_output=True, text=True, timeout=WAIT_SECONDS_MAX)
    if done.returncode != 0:
        raise AssertionError(f"{arguments} failed with code {done.returncode}: {done.stderr}")
    return done.stdout
