"""Two insurers work while a worker and both nodes are killed. `.ci/claims` runs this test."""

import json
import subprocess
import unittest
from collections import Counter, defaultdict
from contextlib import ExitStack
from threading import Condition

from cloudlysis import Client

from services.demo import open_claim
from services.mocks import Provider
from services.processes import CLOUDLYSIS, WAIT_SECONDS_MAX, Processes

INSURERS = ("acme", "globex")
SLOTS = 3
WAITING_DOCUMENTS = 200
BLOCKED = [f"blocked-{n}" for n in range(SLOTS)]
ASSESSED = [f"claim-{n}" for n in range(50)]
WRONG_ESTIMATE, RIGHT_ESTIMATE = "1.00", "1200.50"


class HoldingProvider(Provider):
    """Keeps its calls open on request. Otherwise it is so fast that only the rate limits the jobs."""

    SECONDS_PER_CALL = 0.02

    def __init__(self):
        super().__init__()
        self.estimate = WRONG_ESTIMATE
        self._changed = Condition()
        self._holds = False
        self._released = set()

    def hold_new_jobs(self):
        with self._changed:
            self._holds = True
            self._released = {call.key for call in self.calls}
            self._changed.notify_all()

    def release(self):
        with self._changed:
            self._holds = False
            self._changed.notify_all()

    def held(self, insurer):
        return [call for call in self.calls if call.key not in self._released and call.question["insurer"] == insurer]

    def answer(self, key, question):
        with self._changed:
            self._changed.wait_for(lambda: not self._holds or key in self._released)
        if question["claim"] in BLOCKED:
            return {}
        answer = super().answer(key, question)
        return {"estimate": self.estimate} if "estimate" in answer else answer


class Outages(unittest.TestCase):
    def setUp(self):
        cleanup = ExitStack()
        self.addCleanup(cleanup.close)
        self.provider = HoldingProvider()
        self.addCleanup(self.provider.release)
        self.processes = Processes(self.provider, cleanup)
        self.until = self.processes.until
        self.addresses = {name: self.processes.reserve_address() for name in ("broker", "a", "b")}
        self.gateway = f"http://{self.addresses['b']}"
        self.acme, self.globex = (
            cleanup.enter_context(Client(self.gateway, tenant=name, timeout=WAIT_SECONDS_MAX)) for name in INSURERS
        )

        self.processes.start("broker", "serve", "broker", f"--listen={self.addresses['broker']}")
        self.start_node("a")
        self.start_node("b")
        self.processes.start_worker(self.gateway)

    def test_limits_and_priorities_survive_kills_and_a_restart_pays_only_the_last_round(self):
        self.block_three_claims()
        self.fill_the_slots()
        self.kill_the_worker_and_the_owner()
        self.let_the_urgent_claim_pass()
        self.kill_the_owner_under_load()
        self.restart_the_assessments()
        self.until("acme is done", lambda: self.estimates(self.acme).keys() == {"bulk", "urgent"})

        self.check_results()
        self.check_bill()
        self.check_limits()

    def block_three_claims(self):
        """If a blocked claim kept a slot, acme would have none left."""
        for claim in BLOCKED:
            self.assess(self.acme, claim)
        self.until("the claims are blocked", lambda: self.blocked() == BLOCKED)

    def fill_the_slots(self):
        self.provider.hold_new_jobs()
        open_claim(self.acme, "bulk", [f"page-{n}" for n in range(SLOTS + WAITING_DOCUMENTS)])
        for claim in ASSESSED:
            self.assess(self.globex, claim)
        self.until("all slots are taken", lambda: sum(len(self.held_jobs(name)) for name in INSURERS) >= SLOTS * len(INSURERS))
        self.assertEqual([len(self.held_jobs(name)) for name in INSURERS], [SLOTS, SLOTS])
        self.until_acme_has_jobs(SLOTS + WAITING_DOCUMENTS)

        open_claim(self.acme, "urgent", [f"page-{n}" for n in range(SLOTS)], urgent=True)
        self.until_acme_has_jobs(SLOTS + WAITING_DOCUMENTS + SLOTS)

    def kill_the_worker_and_the_owner(self):
        """The jobs lose their leases, and keep their slots."""
        self.until_roles(owner="a", standby="b")
        jobs = {name: self.held_jobs(name) for name in INSURERS}
        self.processes.kill("worker")
        self.processes.kill("a")
        earlier_calls = len(self.provider.calls)
        self.processes.start_worker(self.gateway)
        self.until_roles(owner="b")
        self.start_node("a")

        keys = {key for held in jobs.values() for key in held}
        self.until("the jobs run again", lambda: keys <= {call.key for call in self.provider.calls[earlier_calls:]})
        self.assertEqual({name: self.held_jobs(name) for name in INSURERS}, jobs)

    def let_the_urgent_claim_pass(self):
        self.assertEqual(list(self.held_jobs("acme").values()), ["bulk"] * SLOTS)
        self.provider.hold_new_jobs()
        self.until("the next jobs run", lambda: len(self.held_jobs("acme")) >= SLOTS)
        self.assertEqual(list(self.held_jobs("acme").values()), ["urgent"] * SLOTS)
        self.provider.release()

    def kill_the_owner_under_load(self):
        self.until("the work is under way", lambda: len(self.provider.calls) >= 150)
        self.until_roles(owner="b", standby="a")
        self.processes.kill("b")
        self.until_roles(owner="a")
        self.start_node("b")

    def restart_the_assessments(self):
        completed = ("--tenant=globex", "--saga=assessment", "--status=completed")
        self.until("all have a wrong estimate", lambda: self.estimates(self.globex) == dict.fromkeys(ASSESSED, WRONG_ESTIMATE))
        self.until("all have finished", lambda: len(self.ask("saga", "ls", *completed)) == len(ASSESSED))

        self.provider.estimate = RIGHT_ESTIMATE
        self.calls_before_restart = len(self.provider.calls)
        options = ("--from=think", "--despite=think,finish", "--reason=wrong estimates", "--key=fix-1")
        self.ask("batch", "restart", *completed, *options)
        self.until("all have the right estimate", lambda: self.estimates(self.globex) == dict.fromkeys(ASSESSED, RIGHT_ESTIMATE))

    def check_results(self):
        self.assertEqual(self.acme.get("inbox", "bulk").row["read"], SLOTS + WAITING_DOCUMENTS)
        self.assertEqual(self.blocked(), BLOCKED)
        self.assertEqual(self.ask("effect", "ls", "--stage=parked"), [])

    def check_bill(self):
        """The provider bills each idempotency key once."""
        questions = {call.key: call.question for call in self.provider.calls}.values()
        rounds, pages = defaultdict(list), Counter()
        for question in questions:
            if question["insurer"] == "globex":
                rounds[question["claim"]].append(question["round"])
            elif "document" in question:
                pages[question["claim"], question["document"]] += 1
        self.assertEqual(rounds, {claim: [1, 2, 3, 3] for claim in ASSESSED})
        self.assertEqual(set(pages.values()), {1})

        again = [call.question for call in self.provider.calls[self.calls_before_restart :] if call.question["claim"] in ASSESSED]
        for question in again:
            seen = [entry["observation"] for entry in question["talk"] if "observation" in entry]
            self.assertEqual(seen, ["", "the damage is covered", "the answer is too large, or not text"])

    def check_limits(self):
        provider = self.provider
        print(f"\n{len(provider.calls)} calls, at most {provider.calls_max(10)} in 10 s; {dict(provider.jobs_max)} at once")
        self.assertEqual(provider.jobs_max, dict.fromkeys(INSURERS, SLOTS))
        # The test has too few calls to fill a minute, so it checks each sixth of a minute, which is stricter.
        # The rate starts at most 91 jobs in that time. Each of the six slots can add one that started earlier.
        self.assertLessEqual(provider.calls_max(10), provider.PER_MINUTE_MAX // 6)

    def start_node(self, name):
        sizes = ("--events-gib=1", "--workflow-gib=1", "--journal-gib=1")
        self.processes.start_node(
            name, self.addresses[name], "serve", "all", f"--broker=nats://{self.addresses['broker']}", *sizes
        )

    def assess(self, client, claim):
        open_claim(client, claim, [])
        client.command("claim", claim, "assess")

    def held_jobs(self, insurer):
        return {call.key: call.question["claim"] for call in self.provider.held(insurer)}

    def estimates(self, client):
        return {claim.id: claim.row["estimate"] for claim in client.rows("inbox") if claim.row["status"] == "assessed"}

    def blocked(self):
        return sorted(saga["correlation"] for saga in self.ask("saga", "ls", "--cause=dead_letter"))

    def until_acme_has_jobs(self, count):
        self.until(f"acme has {count} jobs", lambda: len(self.ask("effect", "ls", "--tenant=acme", "--stage=open")) == count)

    def until_roles(self, owner, standby=None):
        expected = {(self.addresses[name], role) for name, role in ((owner, "owner"), (standby, "standby")) if name}

        def roles():
            """The command fails while the journal has no owner."""
            command = [CLOUDLYSIS, "partition", "ls", "--json", f"--broker=nats://{self.addresses['broker']}"]
            output = subprocess.run(command, capture_output=True, text=True, timeout=WAIT_SECONDS_MAX).stdout
            replicas = [replica for line in output.splitlines() for replica in json.loads(line)["replicas"]]
            return {(replica["name"], replica["role"]) for replica in replicas}

        self.until(f"the roles are {expected}", lambda: expected <= roles())

    def ask(self, *arguments):
        """Runs a command of an operator, and returns the objects that it prints. Repeats it while the node is unavailable."""
        command = [CLOUDLYSIS, *arguments, "--json", f"--node={self.gateway}"]
        done = None

        def is_answered():
            nonlocal done
            done = subprocess.run(command, capture_output=True, text=True, timeout=WAIT_SECONDS_MAX)
            return done.returncode != 6

        self.until(f"{arguments} is answered", is_answered)
        self.assertEqual(done.returncode, 0, done.stdout + done.stderr)
        return [json.loads(line) for line in done.stdout.splitlines()]
