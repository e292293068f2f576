"""The blog's author, who uploads photos. The app is in blog_project/."""

import hashlib
import http.client
import random
import time
from contextlib import closing

from memory import Memory
from patience import TIMEOUT_S, say

PHOTO_BYTES = 20_000


def content(photo: str) -> bytes:
    return random.Random(photo).randbytes(PHOTO_BYTES)


def request(address: str, path: str, body: bytes | None = None) -> str:
    try:
        with closing(http.client.HTTPConnection(address, 8080, timeout=TIMEOUT_S)) as server:
            server.request("POST" if body else "GET", f"/cgi-bin/{path}", body)
            return server.getresponse().read().decode()
    except http.client.HTTPException as error:
        raise ConnectionError(f"HTTP: {error!r}") from error


def store(address: str, photo: str) -> None:
    answer = request(address, f"upload?{photo}", content(photo))
    if answer != "stored\n":
        raise ConnectionError(f"the blog answers an upload with {answer!r}")


def upload(memory: Memory) -> None:
    photo = f"photo-{time.time_ns()}.jpg"
    store(memory.address, photo)
    memory.photos.confirmed.append(photo)


def whole(checksums: list[str]) -> set[str]:
    """The photos that have their content, among these lines of md5sum."""
    files = [line.split() for line in checksums]
    return {name for checksum, name in files if checksum == hashlib.md5(content(name)).hexdigest()}


def missing(memory: Memory) -> set[str]:
    """The photos that the blog owes, and that lack their row, their file or their content."""
    owed = memory.photos.owed()
    check, *checksums = request(memory.address, "photos").splitlines() or [""]
    assert check == "ok", f"the check of the blog's database says {check!r}"
    return owed - whole(checksums)


def no_photo_is_lost(memory: Memory) -> None:
    lost = missing(memory)
    assert not lost, f"the blog lacks {sorted(lost)}"
    say(f"the blog has all {len(memory.photos.owed())} photos")
