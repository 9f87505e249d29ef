"""SeaweedFS, `cloudlysis dev` with access rules, and the link service, each in a process of its own."""

import json
import os
import socket
import subprocess
import sys
import time
from collections.abc import Callable
from contextlib import ExitStack, suppress
from http.client import HTTPConnection
from pathlib import Path
from typing import Any, NamedTuple
from urllib.parse import urlsplit

import boto3
from botocore.exceptions import BotoCoreError, ClientError

APP = Path(__file__).resolve().parent.parent
CLOUDLYSIS = os.environ.get("CLOUDLYSIS", str(APP.parents[2] / "target/debug/cloudlysis"))
WEED = os.environ.get("WEED", "weed")
BUCKET = "documents"
S3_KEY, S3_SECRET, S3_REGION = "test-key", "test-secret", "us-east-1"
GRANTS = {
    "anna": "roles: [customer], tenants: [acme, _]",
    "ben": "roles: [customer], tenants: [acme]",
    "remover": "roles: [remover], tenants: all",
    "operator": "roles: [operator], tenants: all",
}
WAIT_SECONDS_MAX = 300


class Response(NamedTuple):
    status: int
    location: str
    body: bytes


class Installation:
    def __init__(self, folder: Path, cleanup: ExitStack) -> None:
        """Returns when all servers are ready. `cleanup` ends them."""
        self._folder = folder
        self._cleanup = cleanup
        self._processes: dict[str, subprocess.Popen[bytes]] = {}
        s3_port, gateway_port, links_port = (self._reserve_port() for _ in range(3))
        s3_url, self.gateway, self.links = (f"http://127.0.0.1:{port}" for port in (s3_port, gateway_port, links_port))
        self.s3 = boto3.client(
            "s3", endpoint_url=s3_url, aws_access_key_id=S3_KEY, aws_secret_access_key=S3_SECRET, region_name=S3_REGION
        )
        cleanup.callback(self.s3.close)
        self._environment = {name: value for name, value in os.environ.items() if not name.startswith("AWS_")} | {
            "AWS_ENDPOINT_URL": s3_url,
            "AWS_ACCESS_KEY_ID": S3_KEY,
            "AWS_SECRET_ACCESS_KEY": S3_SECRET,
            "AWS_DEFAULT_REGION": S3_REGION,
            "AWS_EC2_METADATA_DISABLED": "true",
            "BUCKET": BUCKET,
            "CLOUDLYSIS_URL": self.gateway,
        }

        self._start_seaweedfs(s3_port)
        addresses = [f"--listen=127.0.0.1:{gateway_port}", "--broker-listen=127.0.0.1:0"]
        self._start("dev", CLOUDLYSIS, "dev", *addresses, f"--data={folder / 'data'}", f"--access={self._write_grants()}")
        self._start("links", sys.executable, "-m", "service.links", f"--port={links_port}")
        self.until("the gateway is ready", lambda: responds(f"{self.gateway}/ready", 200))
        self.until("the link service is ready", lambda: responds(self.links, 404))
        self.until("the bucket takes files", self._bucket_takes_files)

    def start_remover(self) -> None:
        self._start("remover", sys.executable, "-m", "service.remover", CLOUDLYSIS_TOKEN=self.key("remover"))

    def key(self, name: str) -> str:
        return (self._folder / f"{name}.key").read_text().strip()

    def files(self, prefix: str) -> list[str]:
        return [file["Key"] for file in self.s3.list_objects_v2(Bucket=BUCKET, Prefix=prefix).get("Contents", [])]

    def ask(self, *arguments: str) -> list[Any]:
        """Runs a command of an operator, and returns the objects that it prints."""
        output = run(*arguments, "--json", f"--node={self.gateway}", f"--token-file={self._folder / 'operator.key'}")
        return [json.loads(line) for line in output.splitlines()]

    def until(self, what: str, condition: Callable[[], bool]) -> None:
        """Fails if the time is over, or if a process has ended by itself."""
        deadline = time.monotonic() + WAIT_SECONDS_MAX
        while not condition():
            ended = [name for name, process in self._processes.items() if process.poll() is not None]
            if ended or time.monotonic() > deadline:
                logs = "".join(f"\n== {name}\n{self._log(name).read_text()[-2000:]}" for name in ended or self._processes)
                raise AssertionError(f"while waiting until {what}, {ended or 'the time'} ended{logs}")
            time.sleep(0.2)

    def _start(self, name: str, *command: str, **variables: str) -> None:
        with self._log(name).open("wb") as log:
            process = subprocess.Popen(command, cwd=APP, env=self._environment | variables, stdout=log, stderr=log)
        self._cleanup.callback(process.wait)
        self._cleanup.callback(process.kill)
        self._processes[name] = process

    def _start_seaweedfs(self, s3_port: int) -> None:
        """It takes its only credentials from AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY."""
        data = self._folder / "seaweedfs"
        data.mkdir()
        ports = [f"-{part}.port={self._reserve_port()}" for part in ("master", "volume", "filer")]
        for part in ("master", "volume", "filer", "s3"):
            port = self._reserve_port()
            ports.append(f"-{part}.port.grpc={port}")
            # No option moves this socket.
            self._cleanup.callback(Path(f"/tmp/seaweedfs-{part}-grpc-{port}.sock").unlink, missing_ok=True)
        ports += [f"-s3.port={s3_port}", "-s3.port.iceberg=0"]
        sockets = [f"-{part}.localSocket={data / part}.sock" for part in ("filer", "s3")]
        options = ["-ip=127.0.0.1", "-ip.bind=127.0.0.1", "-master.telemetry=false", "-master.peers=none"]
        options += [f"-dir={data}", "-master.volumeSizeLimitMB=256", "-volume.max=32", "-volume.minFreeSpace=0"]
        self._start("seaweedfs", WEED, "-logtostderr", "server", "-s3", *options, *ports, *sockets)

    def _bucket_takes_files(self) -> bool:
        with suppress(BotoCoreError, ClientError):
            if not self.s3.list_buckets()["Buckets"]:
                self.s3.create_bucket(Bucket=BUCKET)
            # A new server takes one file at once, and the next only after it has waited for further servers.
            for key in ("first", "second"):
                self.s3.put_object(Bucket=BUCKET, Key=key, Body=b"ready")
            return True
        return False

    def _write_grants(self) -> Path:
        grants = [f"  - {{ key: {name}, {grant} }}" for name, grant in GRANTS.items()]
        keys = [run("key", "new", name, f"--out={self._folder / name}.key").rstrip() for name in GRANTS]
        file = self._folder / "grants.yaml"
        file.write_text("\n".join(["grants:", *grants, "keys:", *keys, ""]))
        return file

    def _reserve_port(self) -> int:
        """The socket never listens. It keeps the port for a server."""
        reservation = self._cleanup.enter_context(socket.socket())
        reservation.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        reservation.bind(("127.0.0.1", 0))
        return int(reservation.getsockname()[1])

    def _log(self, name: str) -> Path:
        return self._folder / f"{name}.log"


def request(method: str, url: str, headers: dict[str, str] | None = None, body: bytes | None = None) -> Response:
    """Follows no redirect."""
    parts = urlsplit(url)
    connection = HTTPConnection(parts.netloc, timeout=WAIT_SECONDS_MAX)
    try:
        connection.request(method, parts._replace(scheme="", netloc="").geturl(), body, headers or {})
        response = connection.getresponse()
        return Response(response.status, response.getheader("location", ""), response.read())
    finally:
        connection.close()


def responds(url: str, status: int) -> bool:
    with suppress(ConnectionError):
        return request("GET", url).status == status
    return False


def run(*arguments: str) -> str:
    done = subprocess.run([CLOUDLYSIS, *arguments], capture_output=True, text=True, timeout=WAIT_SECONDS_MAX)
    if done.returncode != 0:
        raise AssertionError(f"{arguments} failed with code {done.returncode}: {done.stderr}")
    return done.stdout
