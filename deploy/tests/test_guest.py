"""Runs Compose and Swarm under Debian's Docker, in an emulated machine without a network, and cuts its power."""

import shutil
import subprocess
import tempfile
import unittest
from pathlib import Path

from project import DEPLOY, ROOT, programs, run

GUEST = DEPLOY / "tests/guest"


class Guest(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.folder = Path(cls.enterClassContext(tempfile.TemporaryDirectory()))
        share = cls.folder / "share"
        shutil.copytree(programs(), share / "dist/programs")
        shutil.copytree(DEPLOY, share / "deploy", ignore=shutil.ignore_patterns("secrets"))
        shutil.copytree(ROOT / "examples/shop", share / "examples/shop")
        shutil.copy(ROOT / ".dockerignore", share)
        shutil.copy(run(ROOT / ".ci/nats-server").strip(), share / "nats-server")
        run("strip", share / "dist/programs/cloudlysis", share / "dist/programs/shop-services")
        run(GUEST / "build", cls.folder / "guest")

    def run_in_guest(self, script):
        subprocess.run([GUEST / "run", self.folder / "guest", self.folder / "share", GUEST / script], check=True)

    def test_compose(self):
        self.run_in_guest("compose.sh")

    def test_swarm_update(self):
        self.run_in_guest("swarm-update.sh")

    def test_swarm_restore(self):
        self.run_in_guest("swarm-restore.sh")

    def test_power_loss(self):
        self.run_in_guest("power-loss.sh")
        self.assertEqual(len((self.folder / "share/accepted").read_text().split()), 20)
        self.run_in_guest("power-loss.sh")
