"""Runs a short drill: the failures of a machine with deployments, erasures and a backup, a split and a restore."""

import subprocess
import sys
import unittest

from project import DEPLOY, ROOT, programs, run

# An erasure would wait for minutes after a wiped machine.
FAILURES = """kill_machine+deploy freeze_machine+erase cut_routes+rollback old_disk+erase full_disk+deploy cut_machine+backup
    split_and_kill cut_between wipe_machine overlap rolling restore""".split()
PLANTED = ["doubled call", "lost call", "extra event", "accepted command missing", "erased value served", "wrong edition"]


class Drill(unittest.TestCase):
    def drill(self, *options):
        words = [
            sys.executable,
            DEPLOY / "tests/drill/drill.py",
            programs() / "cloudlysis",
            run(ROOT / ".ci/nats-server").strip(),
        ]
        done = subprocess.run([*words, *options], stdout=subprocess.PIPE, text=True)
        print(done.stdout)
        return done.stdout

    def test_no_order_is_lost_or_doubled(self):
        self.assertIn("right:", self.drill("--only", ",".join(FAILURES)))

    def test_the_check_finds_planted_faults(self):
        report = self.drill("--only", "kill", "--plant")
        for fault in [*PLANTED, "own write not read", "outdated process", "WRONG:"]:
            self.assertIn(fault, report)
