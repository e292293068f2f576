"""The jobs on the volume. Each has a folder, named by its number:

job.json      what was asked for
image.tar     the image's files, and kit.tar the worker; both are deleted with the inputs once no task is left
inputs/       shared.tar, and N.tar for task N
results/      N.tar once task N is done, N.failed once it has failed for good, and N.log
energy.json   what its tasks have used

Only results/ belongs to the job's own user, because a worker can make its manager write to any path.
"""

import io
import json
import os
import secrets
import shlex
import shutil
import tarfile
import tempfile
from collections.abc import Callable
from pathlib import Path
from typing import Any, BinaryIO

ROOT = Path("/srv/jobs")
KIT = "/opt/kit"
FIRST_USER = 10000
# The exit code of a manager whose results don't fit on the volume.
NO_SPACE = 28

Json = dict[str, Any]


def sync(path: Path) -> None:
    """Makes a file, or the names in a folder, durable."""
    descriptor = os.open(path, os.O_RDONLY)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)


def put_in_place(part: Path, path: Path) -> None:
    """After a power cut the path is whole, or is not there."""
    sync(part)
    part.rename(path)
    sync(path.parent)


def write(path: Path, text: str) -> None:
    part = path.with_name(f".{path.name}")
    part.write_text(text, encoding="utf-8")
    put_in_place(part, path)


def outcomes(folder: Path) -> tuple[set[int], set[int]]:
    """The tasks of a job that are done, and those that have failed."""
    found: dict[str, set[int]] = {"tar": set(), "failed": set()}
    for entry in list(os.scandir(folder / "results")):
        number, _, kind = entry.name.partition(".")
        if kind in found and number.isascii() and number.isdigit() and entry.is_file(follow_symlinks=False):
            found[kind].add(int(number))
    return found["tar"], found["failed"] - found["tar"]


def open_result(folder: Path, name: str) -> BinaryIO:
    """Never follows a link, which would be followed as root."""
    return open(os.open(folder / "results" / name, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK), "rb")


def write_kit(path: Path, spec: Json) -> None:
    exports = [f"export {shlex.quote(variable)}\n" for variable in spec["environment"]]
    command = "".join(exports) + f"exec /bin/sh -c 'exec \"$@\"' sh {shlex.join(spec['command'])}\n"
    with tarfile.open(path, "w", format=tarfile.GNU_FORMAT) as archive:
        archive.add(KIT, ".thermidor")
        for name, text in ("command", command), ("password", spec["id"]):
            entry = tarfile.TarInfo(f".thermidor/{name}")
            entry.size = len(text.encode())
            archive.addfile(entry, io.BytesIO(text.encode()))


def stage(spec: Json, receive: Callable[[Path], None]) -> Path:
    """Takes a job's files. The job does not exist before `publish`."""
    folder = Path(tempfile.mkdtemp(prefix=".new-", dir=ROOT))
    try:
        spec["id"] = secrets.token_hex(16)
        for below in "inputs", "results":
            (folder / below).mkdir()
        receive(folder / "image.tar")
        if spec["has_shared_input"]:
            receive(folder / "inputs/shared.tar")
        for task in range(len(spec["tasks"]) if spec["has_own_inputs"] else 0):
            receive(folder / f"inputs/{task}.tar")
        write_kit(folder / "kit.tar", spec)
        spec["image_bytes"] = sum((folder / name).stat().st_size for name in ("image.tar", "kit.tar"))
        (folder / "job.json").write_text(json.dumps(spec), encoding="utf-8")
        for path in folder.rglob("*"):
            sync(path)
    except BaseException:
        shutil.rmtree(folder)
        raise
    return folder


def publish(staged: Path) -> Path:
    """Gives a job the next number. No number is given twice."""
    counter = ROOT / "last-number"
    number = int(counter.read_text()) + 1 if counter.exists() else 1
    write(counter, str(number))
    user = FIRST_USER + number
    os.chown(staged / "results", user, user)
    os.chown(staged, 0, user)
    staged.chmod(0o750)
    put_in_place(staged, ROOT / str(number))
    return ROOT / str(number)


def drop_inputs(folder: Path) -> None:
    for path in [folder / "image.tar", folder / "kit.tar", *(folder / "inputs").iterdir()]:
        path.unlink(missing_ok=True)


def remove(folder: Path) -> None:
    gone = ROOT / f".old-{folder.name}"
    folder.rename(gone)
    sync(ROOT)
    shutil.rmtree(gone)


def all_folders() -> list[Path]:
    """Also removes what an interruption has left."""
    ROOT.chmod(0o711)
    for left in [*ROOT.glob(".new-*"), *ROOT.glob(".old-*")]:
        shutil.rmtree(left)
    return [path for path in ROOT.iterdir() if path.name.isdigit()]
