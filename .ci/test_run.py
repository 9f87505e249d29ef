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
from typing import NamedTuple

CI = Path(__file__).resolve().parent


class Row(NamedTuple):
    step: str
    part: int
    minutes: int
    build: int
    inputs: list[str]

    @classmethod
    def parse(cls, line: str) -> "Row":
        step, part, minutes, build, *inputs = line.split()
        return cls(step, int(part), int(minutes), int(build), inputs)


ROWS = [Row.parse(line) for line in (CI / "steps.txt").read_text().splitlines() if line[:1].isalpha()]

PART_MINUTES_MAX = 45
RUN_MINUTES_MAX = 70
QUICK_PART = 1
QUICK_MINUTES = sum(row.minutes for row in ROWS if row.part == QUICK_PART)
SLOW_ROWS = [row for row in ROWS if row.part != QUICK_PART]
# A part with slow steps first builds what the quick steps would have built. The tests of deploy/ do not need that.
QUICK_BUILD_MINUTES = 12
# These need a release build. They get a turn only on a faster machine.
TOO_LONG_FOR_A_TURN = ["deploy-swarm-update", "deploy-swarm-restore"]

TABLE = """
build    1  20  0
browser  3   9  0  web
short    3   1  0
medium   4  10  0
"""
STEP = '#!/bin/sh\n[ "$1" != "${FAILING-}" ]\n'


class Table(unittest.TestCase):
    def test_each_step_has_one_row(self):
        functions = re.findall(r"^step_(\w+)\(\)", (CI / "step").read_text(), re.MULTILINE)
        self.assertCountEqual([row.step for row in ROWS], [name.replace("_", "-") for name in functions])

    def test_each_part_fits_into_its_time(self):
        for part in {row.part for row in ROWS}:
            rows = [row for row in ROWS if row.part == part]
            minutes = sum(row.minutes for row in rows) + max(row.build for row in rows)
            if part != QUICK_PART and not all(row.step.startswith(("deploy-", "drill")) for row in rows):
                minutes += QUICK_BUILD_MINUTES
            self.assertLessEqual(minutes, PART_MINUTES_MAX, f"part {part}")

    def test_the_steps_of_a_part_share_one_build(self):
        for part in {row.part for row in ROWS}:
            self.assertLessEqual(len({row.build for row in ROWS if row.part == part} - {0}), 1, f"part {part}")

    def test_each_slow_step_can_get_its_turn(self):
        planned = int(re.search(r"^PLANNED_MINUTES=(\d+)", (CI / "run").read_text(), re.MULTILINE)[1])
        too_long = [row.step for row in SLOW_ROWS if QUICK_MINUTES + row.minutes + row.build > planned]
        self.assertEqual(too_long, TOO_LONG_FOR_A_TURN)

    def test_a_run_fits_into_its_time_if_all_inputs_have_changed(self):
        changed = sum(row.minutes + row.build for row in SLOW_ROWS if row.inputs)
        in_turn = min(row.minutes + row.build for row in SLOW_ROWS if not row.inputs)
        self.assertLess(QUICK_MINUTES + changed + in_turn, RUN_MINUTES_MAX)

    def test_each_input_exists(self):
        for pattern in (pattern for row in ROWS for pattern in row.inputs):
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

    def test_all_quick_steps_run_every_time(self):
        self.write(".ci/steps.txt", "build 1 20 0\nworlds 1 20 0\nshort 3 1 0\n")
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

    def test_a_changed_step_without_time_is_named(self):
        self.write(".ci/steps.txt", "build 1 20 0\nbrowser 3 1000 0 web\nshort 3 1 0\n")
        self.write("web", "second")
        self.assertEqual(self.steps(), ["build", "short"])
        self.assertRegex(self.call().stdout, r"browser +NOT RUN.*\nshort .*passed\ntotal")
        self.assertEqual(self.steps("browser"), ["browser"])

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

    def test_a_build_counts_for_each_turn_and_once_for_a_part(self):
        self.write(".ci/steps.txt", "build 1 20 0\nfirst 2 1 100\nsecond 2 1 100\nshort 2 5 0\n")
        self.assertEqual([self.steps() for _ in range(3)], [["build", "short"]] * 3)
        self.assertIn("part 2, 107 minutes", self.call("list").stdout)

    def test_the_shortest_step_runs_if_none_fits(self):
        self.write(".ci/steps.txt", "build 1 20 0\nlong 3 2000 0\nshorter 3 1000 0\n")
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
