"""Runs a short drill: each failure of a machine once, a split, a deployment and a restore."""

import subprocess
import sys
import unittest

from project import DEPLOY, ROOT, programs, run

FAILURES = "split_and_kill,kill_machine,freeze_machine,cut_machine,cut_between,wipe_machine,overlap,deploy,restore"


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
        self.assertIn("right:", self.drill("--only", FAILURES))

    def test_the_check_finds_planted_faults(self):
        report = self.drill("--only", "kill", "--plant")
        for fault in ["doubled call", "lost call", "extra event", "WRONG:"]:
            self.assertIn(fault, report)
