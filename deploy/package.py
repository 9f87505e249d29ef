"""Packs the archive and the Python wheel of a release. `deploy/release` calls it.

    python3 deploy/package.py BUILT FOLDER

BUILT has the programs that deploy/build has made for this machine. The same commit and programs give the same bytes.
"""

import base64
import gzip
import hashlib
import io
import platform
import subprocess
import sys
import tarfile
import tempfile
import time
import zipfile
from dataclasses import dataclass
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
SUMMARY = "Event-sourced aggregates, projections and sagas from YAML files, with a simulator"
SOURCES = ["README.md", "CHANGELOG.md", "CONTRIBUTING.md", "SECURITY.md", "LICENSE", "docs", "examples", "deploy"]
NEEDS_COMPILER = ["examples/native", "examples/shop/services", "deploy/tests"]
COMPLETIONS = {"bash": "cloudlysis.bash", "zsh": "_cloudlysis", "fish": "cloudlysis.fish"}
# The program for Linux is static, so it runs with any C library. The versions of macOS are the oldest that Rust supports.
WHEEL_PLATFORMS = {
    ("Linux", "x86_64"): ["manylinux_2_17_x86_64", "musllinux_1_1_x86_64"],
    ("Linux", "aarch64"): ["manylinux_2_17_aarch64", "musllinux_1_1_aarch64"],
    ("Darwin", "x86_64"): ["macosx_10_12_x86_64"],
    ("Darwin", "arm64"): ["macosx_11_0_arm64"],
}


@dataclass(frozen=True)
class File:
    content: bytes
    is_executable: bool = False

    @staticmethod
    def read(path: Path) -> "File":
        return File(path.read_bytes(), bool(path.stat().st_mode & 0o100))

    @property
    def mode(self) -> int:
        return 0o755 if self.is_executable else 0o644


def output(*command: str | Path) -> bytes:
    return subprocess.run(command, cwd=ROOT, check=True, stdout=subprocess.PIPE).stdout


def generated_files(program: Path) -> dict[str, File]:
    """The completions, the manual pages and the schema of manifests."""
    files = {f"share/completions/{name}": File(output(program, "completions", shell)) for shell, name in COMPLETIONS.items()}
    files["share/manifests.schema.json"] = File(output(program, "schema"))

    with tempfile.TemporaryDirectory() as folder:
        output(program, "man", "--to", folder)
        files |= {f"share/man/man1/{page.name}": File.read(page) for page in Path(folder).iterdir()}
    return files


def archive_files(built: Path) -> dict[str, File]:
    excluded = [f":!{path}" for path in NEEDS_COMPILER]
    names = output("git", "ls-files", "-z", *SOURCES, *excluded).decode().split("\0")[:-1]
    files = {name: File.read(ROOT / name) for name in names}
    files |= {f"bin/{name}": File.read(built / name) for name in ["cloudlysis", "shop-services"]}

    # The archive has the services of the shop as a program, and its users may have no compiler.
    shop = files["examples/shop/app.yaml"].content
    files["examples/shop/app.yaml"] = File(shop.replace(b"[cargo, run, -q, --bin, shop-services, --, ", b"[shop-services, "))
    return files | generated_files(built / "cloudlysis")


def write_archive(built: Path, folder: Path, version: str, commit_time: int) -> Path:
    system = "macos" if platform.system() == "Darwin" else "linux"
    name = f"cloudlysis-{version}-{platform.machine()}-{system}"

    packed = io.BytesIO()
    with tarfile.open(fileobj=packed, mode="w") as archive:
        for path, file in sorted(archive_files(built).items()):
            entry = tarfile.TarInfo(f"{name}/{path}")
            entry.size = len(file.content)
            entry.mode = file.mode
            entry.mtime = commit_time
            archive.addfile(entry, io.BytesIO(file.content))

    target = folder / f"{name}.tar.gz"
    target.write_bytes(gzip.compress(packed.getvalue(), compresslevel=6, mtime=0))
    return target


def record(files: dict[str, File], own_path: str) -> File:
    """The list of a wheel's files, with their hashes and sizes."""
    lines = []
    for path, file in files.items():
        digest = base64.urlsafe_b64encode(hashlib.sha256(file.content).digest()).rstrip(b"=").decode()
        lines.append(f"{path},sha256={digest},{len(file.content)}\n")
    return File("".join([*lines, f"{own_path},,\n"]).encode())


def wheel_files(built: Path, version: str, platforms: list[str]) -> dict[str, File]:
    """A wheel without Python code: an installer puts the files of `scripts` on the path."""
    metadata = [
        "Metadata-Version: 2.4",
        "Name: cloudlysis",
        f"Version: {version}",
        f"Summary: {SUMMARY}",
        "License-Expression: Apache-2.0",
        "License-File: LICENSE",
        "Description-Content-Type: text/markdown",
        "",
        (ROOT / "README.md").read_text(encoding="utf-8"),
    ]
    tags = [f"Tag: py3-none-{name}" for name in platforms]
    wheel = ["Wheel-Version: 1.0", "Generator: cloudlysis", "Root-Is-Purelib: false", *tags, ""]

    info = f"cloudlysis-{version}.dist-info"
    files = {
        f"cloudlysis-{version}.data/scripts/cloudlysis": File.read(built / "cloudlysis"),
        f"{info}/licenses/LICENSE": File.read(ROOT / "LICENSE"),
        f"{info}/METADATA": File("\n".join(metadata).encode()),
        f"{info}/WHEEL": File("\n".join(wheel).encode()),
    }
    return files | {f"{info}/RECORD": record(files, f"{info}/RECORD")}


def write_wheel(built: Path, folder: Path, version: str, commit_time: int) -> Path:
    platforms = WHEEL_PLATFORMS[platform.system(), platform.machine()]
    target = folder / f"cloudlysis-{version}-py3-none-{'.'.join(platforms)}.whl"

    with zipfile.ZipFile(target, "w") as wheel:
        for path, file in wheel_files(built, version, platforms).items():
            entry = zipfile.ZipInfo(path, time.gmtime(commit_time)[:6])
            regular_file = 0o100000
            entry.external_attr = (regular_file | file.mode) << 16
            wheel.writestr(entry, file.content, zipfile.ZIP_DEFLATED)
    return target


def main() -> None:
    if len(sys.argv) != 3:
        sys.exit(__doc__)
    if (platform.system(), platform.machine()) not in WHEEL_PLATFORMS:
        sys.exit(f"there is no release for {platform.system()} on {platform.machine()}")

    built, folder = (Path(argument).resolve() for argument in sys.argv[1:])
    folder.mkdir(parents=True, exist_ok=True)
    version = output(built / "cloudlysis", "-V").decode().split()[1]
    commit_time = int(output("git", "log", "-1", "--format=%ct"))

    for write in [write_archive, write_wheel]:
        package = write(built, folder, version, commit_time)
        checksum = f"{hashlib.sha256(package.read_bytes()).hexdigest()}  {package.name}\n"
        Path(f"{package}.sha256").write_text(checksum)
        print(checksum, end="")


if __name__ == "__main__":
    main()
