"""Fails the machines of an installation under a light load, and checks every order. It needs root.

    python3 deploy/tests/drill/drill.py PROGRAM NATS_SERVER --failures 50

A failure can have an action of the operator at the same time, as in `--only kill_machine+deploy,cut_routes+erase`.

It prints a line for each failure. The last line begins with `right:` or `WRONG:`, and the exit code is 0 or 1. The seed fixes the
failures and the orders, but not their timing.
"""

import argparse
import concurrent.futures
import contextlib
import itertools
import os
import random
import shutil
import signal
import statistics
import sys
import tempfile
import time
from collections.abc import Callable, Sequence
from pathlib import Path

from actions import ACTIONS, Operator, Switch
from check import check
from cluster import HTTP_PORT, PROCESSES, ROUTE_PORT, SERVERS, UNAVAILABLE, Broken, Cluster, address, ended, machine_of, until
from load import Load
from readers import Readers

# A drawn plan gives each of these an action.
OF_ONE_MACHINE = """kill wipe freeze stop_machine kill_machine wipe_machine freeze_machine cut_machine cut_between cut_routes
    cut_peers old_disk full_disk""".split()
FAILURES = OF_ONE_MACHINE + "overlap rolling split move split_and_kill move_and_kill wipe_all_processes blackout".split()
PARTITIONS_MAX = 4
# How long a failure lasts if no takeover ends it.
FAILURE_S = 15


class Drill:
    """Each method in FAILURES causes one failure, repairs it as the manual says, and returns a note."""

    def __init__(self, cluster: Cluster, load: Load, seed: int) -> None:
        self.cluster, self.load, self.chance = cluster, load, random.Random(seed)
        self.operator = Operator(cluster, load, random.Random(f"operator {seed}"))
        self.partitions = {0}
        self.moved: list[str] = []
        self.takeovers: list[float] = []

    def owner(self) -> str:
        owners = until("no owner", lambda: [name for name in PROCESSES if self.cluster.owned(name)])
        return str(self.chance.choice(owners))

    def machine(self) -> list[str]:
        """The process and the NATS server of a machine that owns a partition, or that leads the events."""
        leader = self.cluster.events_at(SERVERS[0]).get("cluster", {}).get("leader")
        process = self.chance.choice([self.owner(), *(name for name in PROCESSES if address(name) == leader)])
        return [process, SERVERS[machine_of(process)]]

    def takeover(self, gone: Sequence[str], fail: Callable[[], object]) -> str:
        """Waits until the other processes own all partitions, and are ready."""
        cluster, others = self.cluster, [name for name in PROCESSES if name not in gone]

        def is_taken_over() -> bool:
            return self.partitions <= {
                number for name in others if cluster.probe(name)[0] == 200 for number in cluster.owned(name)
            }

        began = time.time()
        fail()
        until("no takeover", is_taken_over, pause=0.1)
        self.takeovers.append(time.time() - began)
        time.sleep(self.chance.uniform(1, 4))
        return f"takeover {self.takeovers[-1]:.1f} s"

    def killed(self, names: list[str], is_wiped: bool = False) -> str:
        note = self.takeover(names, lambda: self.cluster.kill(*names))
        self.cluster.wipe(*names * is_wiped)
        self.cluster.start(*names)
        return note

    def frozen(self, names: list[str]) -> str:
        note = self.takeover(names, lambda: self.cluster.signal(signal.SIGSTOP, *names))
        self.cluster.signal(signal.SIGCONT, *names)
        return note

    def kill(self) -> str:
        return self.killed([self.owner()])

    def wipe(self) -> str:
        return self.killed([self.owner()], is_wiped=True)

    def freeze(self) -> str:
        return self.frozen([self.owner()])

    def stop_machine(self) -> str:
        names = self.machine()
        note = self.takeover(names, lambda: self.cluster.stop(*names))
        self.cluster.start(*names)
        return note

    def kill_machine(self) -> str:
        return self.killed(self.machine())

    def wipe_machine(self) -> str:
        return self.killed(self.machine(), is_wiped=True)

    def freeze_machine(self) -> str:
        return self.frozen(self.machine())

    def cut_machine(self) -> str:
        owner = self.owner()
        note = self.takeover([owner], lambda: self.cluster.cut(owner, True))
        self.cluster.cut(owner, False)
        return note

    def cut_between(self) -> str:
        owner = self.owner()
        other = self.chance.choice([name for name in PROCESSES if name != owner])
        self.cluster.cut_between(owner, other, True)
        time.sleep(FAILURE_S)
        self.cluster.cut_between(owner, other, False)
        return f"{owner} and {other}"

    def without_port(self, port: int) -> str:
        process, _ = self.machine()
        self.cluster.cut_port(process, port, True)
        time.sleep(FAILURE_S)
        self.cluster.cut_port(process, port, False)
        return process

    def cut_routes(self) -> str:
        """A NATS server loses the others, and keeps its clients."""
        return self.without_port(ROUTE_PORT)

    def cut_peers(self) -> str:
        return self.without_port(HTTP_PORT)

    def old_disk(self) -> str:
        """A machine returns with a snapshot of its disk."""
        cluster, names = self.cluster, self.machine()
        cluster.signal(signal.SIGSTOP, *names)
        time.sleep(0.1)
        for name in names:
            shutil.copytree(cluster.root / name, cluster.root / f"{name}.old")
        cluster.signal(signal.SIGCONT, *names)
        time.sleep(FAILURE_S)

        note = self.takeover(names, lambda: cluster.kill(*names))
        cluster.wipe(*names)
        for name in names:
            (cluster.root / f"{name}.old").rename(cluster.root / name)
        cluster.start(*names)
        return note

    def full_disk(self) -> str:
        """The process continues by itself. The NATS server needs a restart."""
        process, server = self.machine()
        self.cluster.limit_files(True, process, server)
        time.sleep(FAILURE_S)
        self.cluster.limit_files(False, process, server)

        self.cluster.kill(server)
        self.cluster.start(server)
        return process

    def overlap(self) -> str:
        """A machine is lost. Before it is back, another process is killed."""
        first = self.machine()
        second = self.chance.choice([name for name in PROCESSES if name not in first])

        def fail() -> None:
            self.cluster.kill(*first)
            time.sleep(self.chance.uniform(0, 5))
            self.cluster.kill(second)

        note = self.takeover([*first, second], fail)
        self.cluster.start(*first, second)
        return note

    def outage(self, names: list[str], is_wiped: bool = False) -> str:
        began = time.time()
        self.cluster.kill(*names)
        self.cluster.wipe(*names * is_wiped)
        self.cluster.start(*names)
        self.cluster.ready(*names)
        return f"ready after {time.time() - began:.1f} s"

    def wipe_all_processes(self) -> str:
        return self.outage(PROCESSES, is_wiped=True)

    def blackout(self) -> str:
        return self.outage(PROCESSES + SERVERS)

    def rolling(self) -> str:
        began = time.time()
        for names in zip(PROCESSES, SERVERS, strict=True):
            self.cluster.stop(*names)
            self.cluster.start(*names)
            self.cluster.ready(*names)
        return f"{time.time() - began:.0f} s"

    def divide(self, is_move: bool, has_kill: bool = False) -> str:
        """A split or a move, during a batch and an erasure for each tenant concerned."""
        cluster, load = self.cluster, self.load
        free = [tenant for tenant in load.tenants() if tenant not in self.moved]
        if len(self.partitions) >= PARTITIONS_MAX or not free:
            return self.kill()
        tenants = self.chance.sample(free, 1 if is_move else min(3, len(free)))
        self.moved += tenants * is_move
        for tenant in tenants:
            self.start_batch(tenant, f"batch-{len(self.partitions)}")

        words = ["tenant", "move", tenants[0]] if is_move else ["partition", "split", "0", "--into", str(len(self.partitions))]
        began, verb = time.time(), cluster.command(*words)
        erasures = [self.erasure_in(tenant) for tenant in tenants]
        first_attempts = [cluster.command(*erase) for erase in erasures]
        note = self.kill_in_split(lambda: verb.poll() is not None) if has_kill else ""

        code, _, errors = ended(verb)
        if code == UNAVAILABLE:
            note += ", repeated"
            cluster.succeed(*words, seconds=180)
        elif code:
            raise Broken(f"{' '.join(words)} ends with {code}: {errors[-300:]}")
        note = f"{' '.join(words)} in {time.time() - began:.0f} s{note}"
        for erase, attempt in zip(erasures, first_attempts, strict=True):
            if ended(attempt)[0]:
                note += ", an erasure is repeated"
                cluster.succeed(*erase, "--wait", "20", seconds=400)
        return note

    def start_batch(self, tenant: str, name: str) -> None:
        options = ["--saga", "watch", "--open", "--per-second", "1", "--detach", "--key", name, "--reason", "drill"]
        batches = self.cluster.lines(
            "batch", "signal", "poke", "--payload", f'{{"batch": "{name}"}}', *options, "--tenant", tenant
        )
        for each in batches:
            self.load.batches[tenant, name] = each["batch"]

    def erasure_in(self, tenant: str) -> list[str]:
        who = next(who for who in list(self.load.customers) if who[0] == tenant and who not in self.load.erased)
        self.load.erased.add(who)
        return ["aggregate", "erase", "customer", who[1], "--tenant", tenant, "--reason", "drill", "--yes"]

    def kill_in_split(self, has_ended: Callable[[], bool]) -> str:
        """Kills a process around the point at which the owner of the parent drains."""
        cluster = self.cluster

        def is_loaded() -> bool:
            roles = [role for name in PROCESSES for number, role in cluster.roles(name).items() if number not in self.partitions]
            return any(role != "loading" for role in roles)

        until("no process loads the new partition", lambda: has_ended() or is_loaded(), pause=0.05)
        time.sleep(self.chance.uniform(0, 0.7))
        victim = self.chance.choice([self.owner(), *PROCESSES])
        note = f", {victim} killed as {cluster.roles(victim)}"

        cluster.kill(victim)
        cluster.wipe(*[victim] * (self.chance.random() < 0.5))
        time.sleep(self.chance.uniform(0, 6))
        cluster.start(victim)
        return note

    def split(self) -> str:
        return self.divide(is_move=False)

    def move(self) -> str:
        return self.divide(is_move=True)

    def split_and_kill(self) -> str:
        return self.divide(is_move=False, has_kill=True)

    def move_and_kill(self) -> str:
        return self.divide(is_move=True, has_kill=True)

    def restore(self) -> str:
        """A backup under load. Then every disk is lost."""
        cluster, load = self.cluster, self.load
        # A restore stops batches.
        for (tenant, _), batch in load.batches.items():
            cluster.cli("batch", "show", batch, "--wait", "--tenant", tenant)
        began = time.time()
        folder = self.operator.backup()
        time.sleep(3)

        load.is_allowed.clear()
        lost = time.time()
        cluster.kill(*cluster.children)
        cluster.wipe(*SERVERS, *PROCESSES)
        cluster.start(*SERVERS)
        cluster.ready(*SERVERS)
        cluster.succeed("restore", "--from", folder, "--broker", cluster.variables["CLOUDLYSIS_BROKER"], "--data", PROCESSES[0])
        cluster.start(*PROCESSES)
        cluster.ready(*PROCESSES)
        load.last_registration = None
        load.restores.append((began, time.time()))
        load.is_allowed.set()

        # The service delivers its recent webhooks again.
        for who, order in list(load.orders.items()):
            if order.get("paid", 0) > began - 1 and order.get("placed", began) < lost:
                load.call_back(*who)
        return f"ready {load.restores[-1][1] - lost:.0f} s after the loss"

    def act(self, action: str, delay: float) -> str:
        if not action:
            return ""
        time.sleep(delay)
        began = time.time()
        getattr(self.operator, action)()
        return f", {action} in {time.time() - began:.0f} s"

    def run(self, failure: str) -> None:
        self.partitions, began = self.cluster.settle(), time.time()
        fault, _, action = failure.partition("+")

        # The action begins up to a second before the fault, or after it.
        with concurrent.futures.ThreadPoolExecutor() as pool:
            acting = pool.submit(self.act, action, self.chance.uniform(0, 2))
            time.sleep(1)
            note = getattr(self, fault)() + acting.result()
        self.cluster.settle()
        time.sleep(2)

        waits = [(kind, end - start) for kind, start, end in list(self.load.waits) if end > began]
        longest = {kind: max((wait for each, wait in waits if each == kind), default=0) for kind in ["command", "signal", "job"]}
        waited = ", ".join(f"{kind} {wait:.1f} s" for kind, wait in longest.items())
        calls = [began, *(at for at in list(self.load.called_at) if at > began), time.time()]
        pause = max(later - earlier for earlier, later in itertools.pairwise(calls))
        clock = time.strftime("%T", time.gmtime(began))
        print(f"{clock} {failure}: {note}; longest {waited}; no call for {pause:.1f} s", flush=True)


def draw_plan(chance: random.Random, count: int) -> list[str]:
    """Each failure occurs once before any is repeated. The last one is a restore."""
    deck = [name for _ in range(count) for name in chance.sample(FAILURES, len(FAILURES))]
    drawn = [f"{name}+{chance.choice(ACTIONS)}" if name in OF_ONE_MACHINE else name for name in deck[: count - 1]]
    return [*drawn, "restore"]


def plant(load: Load, operator: Operator, readers: Readers) -> None:
    """Spoils some records and events, which the check must find."""
    doubled, lost, extra = [key[1:] for key in list(load.calls) if key[0] == "notice"][:3]
    load.calls[("charge", *doubled)].append("another key")
    del load.calls[("render", *lost)]
    load.command(extra[0], "order", extra[1], "cancel", {"reason": "planted"}, "planted")
    load.accepted.append({**load.accepted[-1], "command_id": "never sent"})

    who, tier, position = load.last_registration
    load.reported_erased.append(who)
    readers.read_erased(PROCESSES[0])
    load.reported_erased.remove(who)
    load.last_registration = who, tier + 1, position
    readers.read_own_write(PROCESSES[0])

    operator.switches.append(Switch(edition=99, began=time.time(), ended=time.time()))
    orders = len(load.orders)
    until("no order follows the planted deployment", lambda: len(load.orders) > orders + 1)


def run(cluster: Cluster, options: argparse.Namespace) -> tuple[bool, str]:
    load = Load(cluster, options.seed, options.rate)
    drill = Drill(cluster, load, options.seed)
    readers = Readers(cluster, load)
    plan = options.only.split(",") if options.only else draw_plan(drill.chance, options.failures)

    # The order of starting does not matter.
    cluster.start(*PROCESSES, *SERVERS)
    cluster.ready(*PROCESSES, *SERVERS)
    drill.operator.deploy()
    until("no partition has an owner", cluster.settle)
    load.start()
    readers.start()
    until("the first orders do not get through", lambda: sum(key[0] == "notice" for key in list(load.calls)) >= 10)
    for failure in plan:
        drill.run(failure)

    if options.plant:
        plant(load, drill.operator, readers)
    faults, counts = check(cluster, load, drill.operator, readers)
    for kind, found in faults.items():
        print(f"{kind} ({len(found)}):", *found[:6], sep="\n  ")

    times = drill.takeovers or [0]
    takeovers = f"takeover median {statistics.median(times):.1f} s and at most {max(times):.1f} s"
    return not faults, f"{len(plan)} failures, {len(load.orders)} orders, {takeovers}, {counts}"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("program", type=Path)
    parser.add_argument("nats_server", type=Path)
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--failures", type=int, default=8, help="how many; the last one is a restore")
    parser.add_argument("--only", help="these failures instead, separated by commas: " + ", ".join([*FAILURES, "restore"]))
    parser.add_argument("--rate", type=float, default=2, help="orders a second")
    parser.add_argument("--plant", action="store_true", help="spoil some records and events, which the check must find")
    parser.add_argument("--keep", type=Path, help="a new folder for logs and data, which is kept")
    options = parser.parse_args()
    if "DRILL_HAS_NAMESPACE" not in os.environ:
        os.execvpe("unshare", ["unshare", "--net", sys.executable, *sys.argv], {**os.environ, "DRILL_HAS_NAMESPACE": "1"})

    signal.signal(signal.SIGTERM, signal.default_int_handler)
    with contextlib.ExitStack() as stack:
        root = options.keep or Path(stack.enter_context(tempfile.TemporaryDirectory()))
        root.mkdir(exist_ok=not options.keep)
        try:
            is_right, note = run(
                Cluster(stack, root.resolve(), options.program.resolve(), options.nats_server.resolve()), options
            )
        except Broken as error:
            is_right, note = False, " ".join(str(error).split())[:900]

    print(f"{'right' if is_right else 'WRONG'}: seed {options.seed}, {note}", flush=True)
    sys.exit(not is_right)


if __name__ == "__main__":
    main()
