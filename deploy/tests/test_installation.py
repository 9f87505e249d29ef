"""Installs the product outside the checkout in four ways, and runs each program.

The first two use the last commit, not changes that are not committed.
"""

import json
import os
import re
import shutil
import subprocess
import sys
import tempfile
import unittest
from pathlib import Path

from project import CARGO, DEPLOY, ROOT, TARGET, eventually, programs, require, run, ship_an_order

INSTALL = ["cargo", "install", "--debug", "--features=otlp", "--bin=cloudlysis"]


def published_packages(workspace):
    """The names of the packages without `publish = false`."""
    metadata = json.loads(run("cargo", "metadata", "--no-deps", "--format-version=1", cwd=workspace))
    return [package["name"] for package in metadata["packages"] if package["publish"] != []]


def package(folder):
    """Packs the archive and the wheel, and returns their checksums."""
    return run(sys.executable, DEPLOY / "package.py", programs(), folder)


def shop_services():
    """Builds only the services, which is much quicker than `programs()`."""
    run("cargo", "build", "--locked", "--package=shop-services", cwd=ROOT, env=CARGO)
    return TARGET / "debug/shop-services"


class Installation(unittest.TestCase):
    def setUp(self):
        self.folder = Path(self.enterContext(tempfile.TemporaryDirectory()))

    def serve(self, name, *command, env=None):
        """Starts a program, and returns the address that it prints."""
        log = self.folder / f"{name}.log"
        with open(log, "w") as out:
            process = self.enterContext(subprocess.Popen(command, stdout=out, stderr=out, cwd=self.folder, env=env))
        self.addCleanup(process.kill)

        def address():
            found = re.search(r"http://(127\.0\.0\.1:\d+)", log.read_text())
            require(found, log.read_text())
            return found[1]

        return eventually(address)

    def assert_works(self, program, shop):
        run(program, "new", "created", cwd=self.folder)
        run(program, "test", "created", cwd=self.folder)
        services = self.serve("services", shop_services(), "--listen=127.0.0.1:0")
        variables = [f"--var=services=http://{services}", f"--var=services_host={services}"]
        ports = ["--listen=127.0.0.1:0", "--broker-listen=127.0.0.1:0"]
        node = self.serve("dev", program, "dev", shop, "--data=data", *ports, *variables)
        ship_an_order(lambda *words: run(program, *words, cwd=self.folder), "o-1", "--node", f"http://{node}")

    def clone(self):
        clone = self.folder / "clone"
        run("git", "init", "--quiet", clone)
        run("git", "-C", clone, "fetch", "--quiet", "--update-shallow", ROOT, "HEAD")
        run("git", "-C", clone, "checkout", "--quiet", "-B", "main", "FETCH_HEAD")
        return clone

    def assert_has_commit(self, program):
        self.assertIn(run("git", "-C", ROOT, "rev-parse", "--short=12", "HEAD").strip(), run(program, "--version"))

    def test_from_git(self):
        clone = self.clone()
        # Cargo takes a Git checkout to be unchanged, so it would use the crates of an earlier commit in the shared folder.
        run("cargo", "clean", "--workspace", "--locked", cwd=clone, env=CARGO)
        options = ["--locked", f"--git=file://{clone}", f"--root={self.folder}"]
        run(*INSTALL, *options, "cloudlysis", cwd=self.folder, env=CARGO)
        self.assert_works(self.folder / "bin/cloudlysis", clone / "examples/shop")

    def test_from_packages(self):
        clone, unpacked = self.clone(), self.folder / "packages"
        packages = [f"--package={name}" for name in published_packages(clone)]
        # The installation below builds them, so they are not verified here.
        run("cargo", "package", *packages, "--locked", "--no-verify", f"--target-dir={clone}/target", cwd=clone)
        unpacked.mkdir()
        patches = []
        for package in (clone / "target/package").glob("*.crate"):
            self.assertLess(package.stat().st_size, 10 << 20, "the limit of crates.io")
            run("tar", "-xf", package, "-C", unpacked)
            patches.append(f'--config=patch.crates-io.{package.stem.rsplit("-", 1)[0]}.path="{unpacked / package.stem}"')
        (main,) = unpacked.glob("cloudlysis-[0-9]*")
        # Not `cargo install`: with --locked it refuses the patches, and without it ignores the lock file of the package.
        run("cargo", "build", "--features=otlp", "--bin=cloudlysis", *patches, cwd=main, env=CARGO)
        program = self.folder / "cloudlysis"
        run("cp", TARGET / "debug/cloudlysis", program)
        self.assert_has_commit(program)
        self.assert_works(program, clone / "examples/shop")

    def test_from_the_archive(self):
        checksums = [package(self.folder / name) for name in ["one", "two"]]
        self.assertEqual(*checksums)
        (archive,) = (self.folder / "one").glob("*.tar.gz")
        run("tar", "-xf", archive, "-C", self.folder)
        top = self.folder / archive.name.removesuffix(".tar.gz")
        self.assert_has_commit(top / "bin/cloudlysis")
        run("bash", "-n", top / "share/completions/cloudlysis.bash")
        self.assertIn("--partial", run("man", "-M", top / "share/man", "cloudlysis-backup", env={"MANPAGER": "cat"}))
        self.assertIn("$schema", json.loads((top / "share/manifests.schema.json").read_text()))
        self.assertNotIn("cargo", (top / "examples/shop/app.yaml").read_text())
        self.assertTrue(os.access(top / "deploy/make-secrets", os.X_OK))
        self.assert_works(top / "bin/cloudlysis", top / "examples/shop")

    def test_from_the_wheel(self):
        package(self.folder / "dist")
        (wheel,) = (self.folder / "dist").glob("*.whl")
        run(sys.executable, "-m", "venv", self.folder / "venv")
        run(self.folder / "venv/bin/pip", "install", "--no-index", wheel)
        without_cargo = {"PATH": str(self.folder / "venv/bin")}
        self.assertIsNone(shutil.which("cargo", path=without_cargo["PATH"]))

        def cloudlysis(*words):
            return run("cloudlysis", *words, cwd=self.folder, env=without_cargo)

        templates = [path.parent.name for path in (ROOT / "nodes/templates").glob("*/app.yaml")]
        self.assertGreaterEqual(len(templates), 3)
        for template in templates:
            with self.subTest(template):
                cloudlysis("new", template, "--template", template)
                self.assertIn("passed", cloudlysis("test", template))
                self.assertIn("passed", cloudlysis("simulate", template, "--seeds=50"))
                options = [f"--data={template}-data", "--listen=127.0.0.1:0", "--broker-listen=127.0.0.1:0"]
                node = self.serve(template, "cloudlysis", "dev", template, *options, env=without_cargo)
                cloudlysis("health", "--ready", "--wait=120", f"--node=http://{node}")

        uv = {"UV_CACHE_DIR": str(self.folder / "uv"), "UV_TOOL_DIR": str(self.folder / "tools"), "UV_PYTHON": sys.executable}
        self.assertEqual(run("uvx", "--offline", "--from", wheel, "cloudlysis", "-V", env=uv), cloudlysis("-V"))
