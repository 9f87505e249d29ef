"""Starts the mocks, the nodes and the worker on free ports, for the demo and the test."""

import os
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path
from threading import Thread
from urllib.request import urlopen

from .mocks import Provider, Server

APP = str(Path(__file__).resolve().parent.parent)
CLOUDLYSIS = os.environ.get("CLOUDLYSIS", "cloudlysis")
WAIT_SECONDS_MAX = 600


class Processes:
    def __init__(self, provider: Provider, cleanup: ExitStack) -> None:
        """Starts the mocks. `cleanup` ends everything, and deletes the data."""
        self._cleanup = cleanup
        self._folder = Path(cleanup.enter_context(tempfile.TemporaryDirectory()))
        self._running: dict[str, subprocess.Popen[bytes]] = {}

        self._mocks = cleanup.enter_context(Server(provider, self._folder / "files"))
        Thread(target=self._mocks.serve_forever, daemon=True).start()
        cleanup.callback(self._mocks.shutdown)
        self.services = f"127.0.0.1:{self._mocks.server_port}"

    def reserve_address(self) -> str:
        """The socket never listens. It keeps the port for a server, also while that is restarted."""
        reservation = self._cleanup.enter_context(socket.socket())
        reservation.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        reservation.bind(("127.0.0.1", 0))
        return f"127.0.0.1:{reservation.getsockname()[1]}"

    def start(self, name: str, *arguments: str) -> None:
        """Starts `cloudlysis` with a data directory of this name."""
        self._start(name, [CLOUDLYSIS, *arguments, f"--data={self._folder / name}"], {})

    def start_node(self, name: str, address: str, *arguments: str) -> None:
        """Starts the application, and waits until it is ready."""
        self.start(name, *arguments, APP, f"--listen={address}", f"--var=services={self.services}", "--var=quiet=1s")
        self.until(f"{name} is ready", lambda: is_ready(address))

    def start_worker(self, gateway: str) -> None:
        variables = {"CLOUDLYSIS_URL": gateway, "MODEL_URL": f"http://{self.services}/model", "FILES": str(self._mocks.files)}
        self._start("worker", [sys.executable, f"{APP}/services/worker.py"], variables)

    def kill(self, name: str) -> None:
        process = self._running.pop(name)
        process.kill()
        process.wait()

    def until(self, what: str, condition: Callable[[], bool]) -> None:
        """Fails if the time is over, or if a process has ended by itself."""
        deadline = time.monotonic() + WAIT_SECONDS_MAX
        while not condition():
            ended = [name for name, process in self._running.items() if process.poll() is not None]
            if ended or time.monotonic() > deadline:
                logs = "".join(f"\n== {name}\n{self._log(name).read_text()[-2000:]}" for name in ended or self._running)
                raise RuntimeError(f"while waiting until {what}, {ended or 'the time'} ended{logs}")
            time.sleep(0.2)

    def _start(self, name: str, command: list[str], variables: dict[str, str]) -> None:
        with self._log(name).open("ab") as log:
            process = subprocess.Popen(command, env=os.environ | variables, stdout=log, stderr=log)
        self._cleanup.callback(process.wait)
        self._cleanup.callback(process.kill)
        self._running[name] = process

    def _log(self, name: str) -> Path:
        return self._folder / f"{name}.log"


def is_ready(address: str) -> bool:
    try:
        with urlopen(f"http://{address}/ready", timeout=10):
            return True
    except OSError:
        return False
