"""Tests the table of steps, and how `.ci/run` chooses from it.

The script runs in a repository of its own, with steps that do nothing.
"""

import os
import re
import shutil
import subprocess
import tempfile
import unittest
from pathlib import Path

CI = Path(__file__).resolve().parent
ROWS = [line.split() for line in (CI / "steps.txt").read_text().splitlines() if line[:1].isalpha()]

PART_MINUTES_MAX = 45
RUN_MINUTES_MAX = 70
QUICK_PARTS = {"1", "2"}
QUICK_MINUTES = sum(int(row[2]) for row in ROWS if row[1] in QUICK_PARTS)
SLOW_ROWS = [row for row in ROWS if row[1] not in QUICK_PARTS]
# A part with slow steps first builds what the quick steps would have built. The tests of deploy/ have a build of their own.
BUILD_MINUTES = 12
# Three NATS servers and three nodes overload the emulator. These steps run only by name or in their parts.
TOO_LONG_FOR_A_TURN = ["deploy-swarm-update", "deploy-swarm-restore"]

TABLE = """
build    1  20
browser  3   9  web
short    3   1
medium   4  10
"""
STEP = '#!/bin/sh\n[ "$1" != "${FAILING-}" ]\n'


class Table(unittest.TestCase):
    def test_each_step_has_one_row(self):
        functions = re.findall(r"^step_(\w+)\(\)", (CI / "step").read_text(), re.MULTILINE)
        self.assertCountEqual([row[0] for row in ROWS], [name.replace("_", "-") for name in functions])

    def test_each_part_fits_into_its_time(self):
        for part in {row[1] for row in ROWS}:
            rows = [row for row in ROWS if row[1] == part]
            minutes = sum(int(row[2]) for row in rows)
            builds_itself = part in QUICK_PARTS or all(row[0].startswith(("deploy-", "drill")) for row in rows)
            build = 0 if builds_itself else BUILD_MINUTES
            self.assertLessEqual(build + minutes, PART_MINUTES_MAX, f"part {part}")

    def test_each_slow_step_can_get_its_turn(self):
        planned = int(re.search(r"^PLANNED_MINUTES=(\d+)", (CI / "run").read_text(), re.MULTILINE)[1])
        too_long = [row[0] for row in SLOW_ROWS if QUICK_MINUTES + int(row[2]) > planned]
        self.assertEqual(too_long, TOO_LONG_FOR_A_TURN)

    def test_a_run_fits_into_its_time_if_all_inputs_have_changed(self):
        changed = sum(int(row[2]) for row in SLOW_ROWS if row[3:])
        in_turn = min(int(row[2]) for row in SLOW_ROWS if not row[3:])
        self.assertLess(QUICK_MINUTES + changed + in_turn, RUN_MINUTES_MAX)

    def test_each_input_exists(self):
        for pattern in (pattern for row in ROWS for pattern in row[3:]):
            files = subprocess.run(["git", "ls-files", pattern], cwd=CI.parent, check=True, capture_output=True).stdout
            self.assertTrue(files, f"no file matches {pattern}")


class Run(unittest.TestCase):
    def setUp(self):
        self.folder = Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.project = self.folder / "project"
        (self.project / ".ci").mkdir(parents=True)
        shutil.copy(CI / "run", self.project / ".ci")
        self.write(".ci/steps.txt", TABLE)
        self.write(".ci/step", STEP).chmod(0o755)
        self.write("web", "first")

        identity = ["-c", "user.name=test", "-c", "user.email=test@example.com"]
        for command in (["init"], ["add", "."], [*identity, "commit", "--message=First"]):
            subprocess.run(["git", *command], cwd=self.project, check=True, capture_output=True)

    def write(self, name, text):
        (self.project / name).write_text(text)
        return self.project / name

    def call(self, *arguments, failing="", base="HEAD"):
        variables = {"XDG_CACHE_HOME": str(self.folder / "cache"), "CI_BASE": base, "FAILING": failing}
        command = ["bash", self.project / ".ci/run", *arguments]
        return subprocess.run(command, env={**os.environ, **variables}, capture_output=True, text=True)

    def steps(self, *arguments, failing=""):
        """The steps that a run begins."""
        done = self.call(*arguments, failing=failing)
        self.assertEqual(done.returncode, 1 if failing else 0, done.stdout + done.stderr)
        return re.findall(r"^== (\S+)$", done.stdout, re.MULTILINE)

    def test_the_parts_have_all_steps(self):
        parts = [self.steps("part", part) for part in "134"]
        self.assertEqual(parts, [["build"], ["browser", "short"], ["medium"]])
        self.assertEqual(self.steps("all"), ["build", "browser", "short", "medium"])

    def test_both_quick_parts_run_every_time(self):
        self.write(".ci/steps.txt", "build 1 20\nworlds 2 20\nshort 3 1\n")
        self.assertEqual([self.steps(), self.steps()], [["build", "worlds", "short"]] * 2)

    def test_a_cache_that_cannot_be_written_fails_no_run(self):
        (self.folder / "cache").touch()
        self.assertEqual(self.steps("short", "medium"), ["short", "medium"])

    def test_each_slow_step_gets_its_turn(self):
        runs = [self.steps() for _ in range(6)]
        self.assertCountEqual(runs[:3], [["build", "browser"], ["build", "short"], ["build", "medium"]])
        self.assertEqual(runs[3:], runs[:3])

    def test_a_step_that_fails_keeps_its_turn(self):
        self.steps("medium", "short", "browser")
        self.assertEqual(self.steps(failing="medium"), ["build", "medium"])
        self.assertEqual(self.steps(), ["build", "medium"])

    def test_a_changed_input_adds_its_step_to_the_one_in_turn(self):
        self.steps("browser", "medium", "short")
        self.write("web", "second")
        self.assertEqual(self.steps(), ["build", "browser", "medium"])
        self.assertEqual(self.steps(failing="browser"), ["build", "browser", "short"])

    def test_a_new_file_is_a_change(self):
        self.write(".ci/steps.txt", TABLE.replace("web", "*.html"))
        self.steps("short", "medium", "browser")
        self.write("new.html", "")
        self.assertEqual(self.steps(), ["build", "browser", "short"])

    def test_an_unknown_base_is_refused(self):
        done = self.call(base="nothing")
        self.assertEqual((done.returncode, done.stdout), (2, ""))
        self.assertIn("the commit nothing", done.stderr)

    def test_a_step_waits_until_there_is_time_for_it(self):
        self.steps("medium", "browser", "short")
        self.write(".ci/steps.txt", TABLE.replace("10", "1000"))
        self.assertEqual(self.steps(), ["build", "browser"])
        self.write(".ci/steps.txt", TABLE)
        self.assertEqual(self.steps(), ["build", "medium"])

    def test_the_shortest_step_runs_if_none_fits(self):
        self.write(".ci/steps.txt", "build 1 20\nlong 3 2000\nshorter 3 1000\n")
        self.assertEqual([self.steps(), self.steps()], [["build", "shorter"]] * 2)

    def test_a_failure_does_not_hide_later_steps(self):
        self.assertEqual(self.steps("build", "short", failing="build"), ["build", "short"])

    def test_wrong_arguments_run_nothing(self):
        wrong_parts = [["part"], ["part", "9"], ["part", "1", "3"], ["part", ""]]
        wrong_steps = [["all", "build"], ["shorts"], ["*"], [" "], [""]]
        for arguments in wrong_parts + wrong_steps:
            done = self.call(*arguments)
            self.assertEqual((done.returncode, done.stdout), (2, ""), arguments)
            self.assertIn("part 3, 10 minutes: browser short", done.stderr)


if __name__ == "__main__":
    unittest.main()
