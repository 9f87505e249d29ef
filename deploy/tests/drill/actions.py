"""What an operator does during a failure. Each verb is repeated, at any process, for as long as its exit code says so."""

import dataclasses
import json
import random
import shutil
import time
from typing import Any

from cluster import APPLICATION, PROCESSES, UNAVAILABLE, Broken, Cluster
from load import Load

ACTIONS = ["deploy", "rollback", "erase", "backup"]
DEPLOYER = ["--token-file", "setup/keys/deployer.key"]
# An erasure waits up to five minutes for the replicas of a lost disk.
REPEAT_FOR_S = 400


@dataclasses.dataclass
class Switch:
    """A deployment or a rollback. The application writes its edition into events, commands and rows."""

    edition: int
    began: float
    version: int | None = None
    ended: float | None = None


class Operator:
    def __init__(self, cluster: Cluster, load: Load, chance: random.Random) -> None:
        self.cluster, self.load, self.chance = cluster, load, chance
        self.switches: list[Switch] = []

    def repeat(self, *words: str) -> list[Any]:
        """Returns the lines of the attempt that succeeds."""
        deadline = time.time() + REPEAT_FOR_S
        while True:
            process = self.chance.choice(self.load.ready_processes())
            code, output, errors = self.cluster.cli(*words, "--json", at=process)
            if code == 0:
                return [json.loads(line) for line in output.splitlines() if line.startswith("{")]
            if code != UNAVAILABLE or time.time() > deadline:
                raise Broken(f"{' '.join(words)} ends with {code}: {errors[-300:]} {output[-300:]}")
            time.sleep(1)

    def switch(self, edition: int, *words: str) -> None:
        switch = Switch(edition, time.time())
        self.switches.append(switch)
        switch.version = self.repeat(*words, *DEPLOYER)[-1]["version"]
        switch.ended = time.time()

        if switch.version != len(self.switches):
            raise Broken(f"switch {len(self.switches)} has made version {switch.version}")

    def deploy(self) -> None:
        edition = len(self.switches) + 1
        folder = shutil.copytree(APPLICATION, self.cluster.root / f"edition-{edition}")
        manifest = folder / "app.yaml"
        manifest.write_text(manifest.read_text().replace('edition: "1"', f'edition: "{edition}"'))
        self.switch(edition, "deploy", str(folder))

    def rollback(self) -> None:
        if len(self.switches) == 1:
            self.deploy()
        target = self.switches[-2]
        self.switch(target.edition, "rollback", str(target.version))

    def erase(self) -> None:
        who = next(who for who in list(self.load.customers) if who not in self.load.erased)
        self.load.erased.add(who)
        self.repeat("aggregate", "erase", "customer", who[1], "--tenant", who[0], "--reason", "drill", "--yes", "--wait", "20")
        self.load.reported_erased.append(who)

    def backup(self) -> str:
        """Returns its folder. A backup can also fail because a node is lost while it is saved."""
        for _ in range(10):
            folder = f"backup-{time.time_ns()}"
            process = self.chance.choice(self.load.ready_processes())
            code, _, errors = self.cluster.cli("backup", "--to", folder, "--token-file", "setup/node/admin-token", at=process)
            if code == 0:
                self.cluster.succeed("restore", "--from", folder, "--verify", seconds=0)
                return folder
            time.sleep(5)
        raise Broken(f"no backup succeeds: {errors[-300:]}")

    def editions_between(self, began: float, until: float) -> set[int]:
        """The editions that may decide about a request in this time. After a switch has ended, no earlier one may."""
        ended_before = [at for at, switch in enumerate(self.switches) if switch.ended and switch.ended <= began]
        return {switch.edition for switch in self.switches[ended_before[-1] :] if switch.began <= until}

    def outdated_processes(self) -> list[str]:
        """The processes that do not name the last version as the active one."""

        def active_at(process: str) -> list[int]:
            versions = self.cluster.lines("versions", *DEPLOYER, at=process)
            return [each["version"] for each in versions if each["active"]]

        return [process for process in PROCESSES if active_at(process) != [len(self.switches)]]
