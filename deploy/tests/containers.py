"""Runs containers without an engine: each has a root folder from its image, its user, and a network namespace.

The namespaces share a bridge that has no way out. So the files of deploy/ run as they are, with their host names and ports.
This needs root. It does not apply limits, capabilities or the rules of an update.
"""

import functools
import json
import os
import shutil
import subprocess
import sys
import tempfile
from dataclasses import dataclass, field
from pathlib import Path

from project import ROOT, Failed, programs, require, run

NAME_SERVER = "192.0.2.254"
MOUNT_AND_RUN = 'mount --bind -o ro "$1" "$2" && shift 2 && exec "$@"'
STORAGE = tempfile.TemporaryDirectory()
BUILDAH = ["buildah", "--storage-driver=vfs", f"--root={STORAGE.name}/images", f"--runroot={STORAGE.name}/run"]


@functools.cache
def image(stage):
    """Builds a stage of the Dockerfile. Returns its root folder and its configuration."""
    if stage == "nats":
        return nats_image()
    context = Path(STORAGE.name) / f"context-{stage}"
    shutil.copytree(programs(), context / "dist/programs")
    shutil.copytree(ROOT / "examples/shop", context / "examples/shop")
    shutil.copy(ROOT / ".dockerignore", context)
    options = ["--isolation=chroot", "--pull-never", "--format=docker", "--build-arg=PROGRAMS=prebuilt", f"--target={stage}"]
    run(*BUILDAH, "build", *options, f"--tag={stage}", f"--file={ROOT}/deploy/Dockerfile", context)
    root = run(*BUILDAH, "mount", run(*BUILDAH, "from", "--pull-never", stage).strip()).strip()
    return Path(root), json.loads(run(*BUILDAH, "inspect", "--type=image", stage))["Docker"]["config"]


def nats_image():
    """The real server in place of its image, which is in no package registry."""
    root = Path(STORAGE.name) / "nats"
    (root / "data").mkdir(parents=True)
    (root / "tmp").mkdir()
    shutil.copy(run(ROOT / ".ci/nats-server").strip(), root)
    return root, {"Entrypoint": ["/nats-server"], "User": "0:0"}


@dataclass
class Container:
    name: str
    stage: str
    arguments: list
    environment: dict = field(default_factory=dict)
    # Path in the container → file or folder outside. A file is copied, and a folder is mounted.
    files: dict = field(default_factory=dict)
    # Its other host names.
    aliases: list = field(default_factory=list)
    # Seconds between SIGTERM and SIGKILL.
    grace: int = 10


class Network:
    def __init__(self, folder, containers):
        self.folder, self.containers = folder, {container.name: container for container in containers}
        self.processes, self.namespaces, self.starts, self.name_server = {}, [], {}, None

    def __enter__(self):
        try:
            self.connect()
        except BaseException:
            self.__exit__(None, None, None)
            raise
        return self

    def namespace(self, name):
        return f"cloudlysis-{os.getpid()}-{name}"

    def add_namespace(self, name):
        run("ip", "netns", "add", self.namespace(name))
        self.namespaces.append(self.namespace(name))
        return lambda *words: run("ip", "-n", self.namespace(name), *words)

    def connect(self):
        switch, hosts = self.add_namespace("switch"), {}
        switch("link", "add", "hub", "up", "type", "bridge")
        switch("address", "add", f"{NAME_SERVER}/24", "dev", "hub")
        for number, container in enumerate(self.containers.values(), 1):
            ip = self.add_namespace(container.name)
            peer = ["peer", "name", "eth0", "netns", self.namespace(container.name)]
            switch("link", "add", f"port{number}", "up", "master", "hub", "type", "veth", *peer)
            ip("address", "add", f"192.0.2.{number}/24", "dev", "eth0")
            ip("link", "set", "eth0", "up")
            ip("link", "set", "lo", "up")
            for name in [container.name, *container.aliases]:
                hosts.setdefault(name, []).append(f"192.0.2.{number}")
        names = [sys.executable, Path(__file__).with_name("names.py"), NAME_SERVER, json.dumps(hosts)]
        self.name_server = subprocess.Popen(["ip", "netns", "exec", self.namespace("switch"), *names], stdout=subprocess.PIPE)
        require(self.name_server.stdout.readline(), "the DNS server has not started")
        for container in self.containers.values():
            root = self.folder / container.name
            run("cp", "-al", image(container.stage)[0], root)
            root.chmod(0o755)
            for path, source in container.files.items():
                (root / path[1:]).parent.mkdir(parents=True, exist_ok=True)
                if source.is_dir():
                    (root / path[1:]).mkdir()
                else:
                    shutil.copy(source, root / path[1:])
            # Every engine adds these.
            for folder in ["etc", "dev", "proc"]:
                (root / folder).mkdir(exist_ok=True)
            run("cp", "-a", "/dev/null", "/dev/random", "/dev/urandom", root / "dev")
            (root / "etc/hosts").write_text("127.0.0.1 localhost\n")
            (root / "etc/resolv.conf").write_text(f"nameserver {NAME_SERVER}\n")

    def command(self, name, arguments):
        container = self.containers[name]
        config = image(container.stage)[1]
        environment = [*config.get("Env", []), *(f"{key}={value}" for key, value in container.environment.items())]
        # `env` is outside the root folder, so it must come first; `unshare` changes root, folder and user in one step.
        user, group = config["User"].split(":")
        enter = [f"--root={self.folder / name}", f"--wd={config.get('WorkingDir') or '/'}", f"-S{user}", f"-G{group}"]

        # `ip netns exec` gives each command its own mounts.
        outside = ["ip", "netns", "exec", self.namespace(name)]
        for path, source in {**container.files, "/proc": Path("/proc")}.items():
            if source.is_dir():
                outside += ["sh", "-c", MOUNT_AND_RUN, "sh", source, self.folder / name / path[1:]]
        return [*outside, "env", "-i", *environment, shutil.which("unshare"), *enter, *config["Entrypoint"], *arguments]

    def cloudlysis(self, name, *arguments):
        """Runs the command line in a container, after it has restarted those that have ended, as an engine would."""
        for ended in [other for other, process in self.processes.items() if process.poll() is not None]:
            if self.starts[ended] > 5:
                raise RuntimeError(f"{ended} ends again and again")
            self.start(ended)
        return run(*self.command(name, arguments))

    def start(self, *names):
        for name in names:
            self.starts[name] = self.starts.get(name, 0) + 1
            with open(self.folder / f"{name}.log", "a") as log:
                command = self.command(name, self.containers[name].arguments)
                self.processes[name] = subprocess.Popen(command, stdout=log, stderr=log)

    def stop(self, *names):
        """Sends SIGTERM, and requires a complete drain in time."""
        for name in names:
            process = self.processes.pop(name)
            process.terminate()
            try:
                require(process.wait(self.containers[name].grace) == 0, f"{name} has not drained")
            except subprocess.TimeoutExpired as error:
                raise Failed(f"{name} would be killed") from error
            finally:
                process.kill()

    def kill(self, *names):
        for name in names:
            process = self.processes.pop(name)
            process.kill()
            process.wait()

    def log(self, name):
        return (self.folder / f"{name}.log").read_text()

    def __exit__(self, kind, error, trace):
        self.kill(*list(self.processes))
        if self.name_server:
            self.name_server.kill()
            self.name_server.communicate()
        for namespace in self.namespaces:
            run("ip", "netns", "delete", namespace)
        for name in self.starts if error else []:
            error.add_note(f"--- {name}\n{self.log(name)[-1500:]}")
