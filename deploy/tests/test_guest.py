"""Runs Compose and Swarm under Debian's Docker, in an emulated machine without a network, and cuts its power."""

import shutil
import subprocess
import tempfile
import unittest
from pathlib import Path

from project import DEPLOY, ROOT, programs, run

GUEST = DEPLOY / "tests/guest"
# Three unoptimised nodes overload the emulator.
SWARM_PROFILE = "release"


class Guest(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.folder = Path(cls.enterClassContext(tempfile.TemporaryDirectory()))
        share = cls.folder / "share"
        shutil.copytree(DEPLOY, share / "deploy", ignore=shutil.ignore_patterns("secrets"))
        shutil.copytree(ROOT / "examples/shop", share / "examples/shop")
        shutil.copy(ROOT / ".dockerignore", share)
        shutil.copy(run(ROOT / ".ci/nats-server").strip(), share / "nats-server")
        run(GUEST / "build", cls.folder / "guest")

    def run_in_guest(self, script, profile="dev"):
        share = self.folder / "share"
        shutil.copytree(programs(profile), share / "dist/programs", dirs_exist_ok=True)
        run("strip", share / "dist/programs/cloudlysis", share / "dist/programs/shop-services")
        subprocess.run([GUEST / "run", self.folder / "guest", share, GUEST / script], check=True)

    def test_compose(self):
        self.run_in_guest("compose.sh")

    def test_swarm_update(self):
        self.run_in_guest("swarm-update.sh", SWARM_PROFILE)

    def test_swarm_restore(self):
        self.run_in_guest("swarm-restore.sh", SWARM_PROFILE)

    def test_power_loss(self):
        self.run_in_guest("power-loss.sh")
        self.assertEqual(len((self.folder / "share/accepted").read_text().split()), 20)
        self.run_in_guest("power-loss.sh")
