"""The folders of the project, and what all tests need: commands, waiting, and one build of the programs."""

import functools
import os
import subprocess
import time
from pathlib import Path

DEPLOY = Path(__file__).resolve().parent.parent
ROOT = DEPLOY.parent
# All builds of these tests share it.
TARGET = ROOT / "target" / "installed"
CARGO = {"CARGO_TARGET_DIR": str(TARGET), "CARGO_PROFILE_DEV_DEBUG": "0", "CARGO_INCREMENTAL": "0"}


class Failed(AssertionError):
    """A command or a check has failed."""


def run(*command, env=None, **options):
    """Runs a command, and returns its standard output."""
    words = [str(word) for word in command]
    done = subprocess.run(words, capture_output=True, text=True, env={**os.environ, **(env or {})}, **options)
    if done.returncode:
        raise Failed(f"{' '.join(words)}: exit code {done.returncode}\n{done.stdout[-4000:]}{done.stderr[-4000:]}")
    return done.stdout


def require(holds, message):
    if not holds:
        raise Failed(message)


def eventually(attempt, seconds=180):
    """Repeats `attempt` until it does not fail."""
    deadline = time.monotonic() + seconds
    while True:
        try:
            return attempt()
        except Failed:
            if time.monotonic() > deadline:
                raise
            time.sleep(0.3)


def bind_mounts(service: dict, folder: Path) -> dict[str, Path]:
    """What a service of a compose file in this folder mounts: path in the container → file or folder outside."""
    mounts = {}
    for volume in service.get("volumes", []):
        if isinstance(volume, dict):
            mounts[volume["target"]] = folder / volume["source"]
        elif volume.startswith("."):
            source, target, _ = volume.split(":")
            mounts[target] = folder / source
    return mounts


@functools.cache
def programs(profile: str = "dev") -> Path:
    """The folder that deploy/build fills. The variable PROFILE overrides the profile."""
    folder = TARGET / "programs" / profile
    run(DEPLOY / "build", folder, env={"PROFILE": os.environ.get("PROFILE", profile), **CARGO})
    return folder


def setup(folder, machines=None):
    """Writes the files of `serve all` for the example shop, as the README of deploy/ says."""
    options = ["--machines", machines] if machines else []
    run(programs() / "cloudlysis", "setup", ROOT / "examples/shop", "--to", folder, *options)
    run("chmod", "-R", "a+rX", folder / "node", folder / "keys")


def ship_an_order(cloudlysis, order, *options):
    """Places an order of the example shop, and waits until it is shipped. `cloudlysis` runs the command line."""

    def send(*words):
        return cloudlysis(*words, *options)

    eventually(lambda: send("command", "stock", "tea", "add", "--payload", '{"qty": 10}'))
    place = ["command", "order", order, "place", "--id", order, "--payload", '{"sku": "tea", "qty": 2, "cents": 900}']
    eventually(lambda: send(*place))
    eventually(lambda: require("shipped" in send("query", "order_summary", order), f"{order} is not shipped"))
