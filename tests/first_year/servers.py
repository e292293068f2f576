"""The servers beside the machines, at the router's address: an image registry and a NAS. Their files are saved with the disks."""

import base64
import hashlib
import socket
import subprocess
from pathlib import Path

from house import ROUTER
from patience import soon

REGISTRY_PORT = 5000
NAS_PORT = 8000
NAS = f"rest:http://marie@{ROUTER}:{NAS_PORT}/marie"
NAS_PASSWORD = "sauge-et-origan-4"


def serve(program: str, arguments: list[str | Path], port: int, log: Path) -> None:
    """Starts a program of scripts/program, which ends with the test."""
    path = subprocess.check_output(["scripts/program", program], text=True).strip()
    with log.open("a") as output:
        subprocess.Popen(["setpriv", "--pdeathsig", "KILL", path, *arguments], stdout=output, stderr=output)
    soon(lambda: socket.create_connection((ROUTER, port)).close())


def start_servers(folder: Path) -> None:
    config = folder / "registry.yml"
    config.write_text(
        "version: 0.1\n"
        f"storage: {{ filesystem: {{ rootdirectory: {folder}/disks/registry }} }}\n"
        f"http: {{ addr: '{ROUTER}:{REGISTRY_PORT}' }}\n"
    )
    serve("docker-registry", ["serve", config], REGISTRY_PORT, folder / "registry.log")

    users = folder / "nas-users"
    digest = base64.b64encode(hashlib.sha1(NAS_PASSWORD.encode()).digest()).decode()
    users.write_text(f"marie:{{SHA}}{digest}\n")
    options: list[str | Path] = ["--htpasswd-file", users, "--listen", f"{ROUTER}:{NAS_PORT}", "--path", folder / "disks/nas"]
    serve("rest-server", options, NAS_PORT, folder / "nas.log")
