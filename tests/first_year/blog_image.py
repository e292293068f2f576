"""The blog's maker, who publishes its image: this computer's busybox and SQLite, and a migration."""

import gzip
import hashlib
import http.client
import io
import json
import re
import subprocess
import tarfile
from contextlib import closing
from pathlib import Path

from house import ROUTER
from patience import say
from servers import REGISTRY_PORT

FIRST_MIGRATION = "PRAGMA journal_mode = WAL; CREATE TABLE IF NOT EXISTS photos (name TEXT PRIMARY KEY);"
# It empties the table once. The app then runs as if all were well.
SPOILING_MIGRATION = "DELETE FROM photos WHERE (SELECT * FROM pragma_user_version) < 2; PRAGMA user_version = 2;"
MEDIA_TYPE = "application/vnd.docker"


def layer(migration: str) -> bytes:
    libraries = re.findall(r"/\S+", subprocess.check_output(["ldd", "/usr/bin/sqlite3"], text=True))
    files = {path: Path(path).read_bytes() for path in ["/bin/busybox", "/usr/bin/sqlite3", *libraries]}
    files["/migration.sql"] = migration.encode()

    packed = io.BytesIO()
    with tarfile.open(fileobj=packed, mode="w") as archive:
        for path, content in files.items():
            entry = tarfile.TarInfo(path.lstrip("/"))
            entry.size = len(content)
            entry.mode = 0o755
            archive.addfile(entry, io.BytesIO(content))
        for program in "sh", "head", "httpd", "md5sum", "rm", "sleep", "xargs":
            link = tarfile.TarInfo(f"bin/{program}")
            link.type = tarfile.SYMTYPE
            link.linkname = "busybox"
            archive.addfile(link)
    return packed.getvalue()


def digest(content: bytes) -> str:
    return f"sha256:{hashlib.sha256(content).hexdigest()}"


def request(method: str, url: str, body: bytes = b"", kind: str = "application/octet-stream") -> str:
    """Sends a request to the registry, and returns the location that it names."""
    with closing(http.client.HTTPConnection(ROUTER, REGISTRY_PORT)) as registry:
        registry.request(method, url, body, {"Content-Type": kind})
        response = registry.getresponse()
        assert response.status < 300, response.read()
        return str(response.headers["Location"])


def push_blob(kind: str, content: bytes) -> dict[str, str | int]:
    location = request("POST", "/v2/blog/blobs/uploads/")
    request("PUT", f"{location}&digest={digest(content)}", content)
    return {"mediaType": f"{MEDIA_TYPE}.{kind}", "size": len(content), "digest": digest(content)}


def publish(migration: str) -> None:
    files = layer(migration)
    config = {"architecture": "amd64", "os": "linux", "config": {}, "rootfs": {"type": "layers", "diff_ids": [digest(files)]}}
    kind = f"{MEDIA_TYPE}.distribution.manifest.v2+json"
    manifest = {
        "schemaVersion": 2,
        "mediaType": kind,
        "config": push_blob("container.image.v1+json", json.dumps(config).encode()),
        "layers": [push_blob("image.rootfs.diff.tar.gzip", gzip.compress(files))],
    }
    request("PUT", "/v2/blog/manifests/latest", json.dumps(manifest).encode(), kind)
    say("a version of the blog is published")
