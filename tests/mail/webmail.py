"""Checks what a browser can't see of webmail. It runs in the mail container, after tests/page/webmail.js has logged in."""

import base64
import http.client
import os
import sqlite3
import subprocess
from pathlib import Path
from urllib.request import ProxyHandler, build_opener

FEATURE = "/usr/share/thermidor/features/webmail"
ROUNDCUBE = 5020
PRIVATE = ["/srv/mail/boxes", "/srv/mail/queue/active", "/run/thermidor/current/tls.key", "/run/thermidor/current/passwd"]


def migrates() -> bool:
    environment = {**os.environ, "ROUNDCUBE_CONFIG_DIR": FEATURE}
    return subprocess.run(["php", f"{FEATURE}/migrate.php"], env=environment, check=False).returncode == 0


def check_migration() -> None:
    database = sqlite3.connect("/srv/mail/webmail/roundcube.db", isolation_level=None, timeout=60)

    def contents() -> list[list[object]]:
        return [database.execute(f"SELECT * FROM {table}").fetchall() for table in ["system", "identities"]]

    assert database.execute("PRAGMA synchronous").fetchone() == (2,), "commits are not synced"
    present = contents()
    assert all(present)
    # The next migration rebuilds the table of users. The one after it fails while `responses` exists.
    database.execute("UPDATE system SET value = '2020091000' WHERE name = 'roundcube-version'")
    older = contents()
    assert not migrates() and contents() == older
    database.execute("DROP TABLE responses")
    assert migrates() and contents() == present


def check_space_for_visitors() -> None:
    def status(method: str, headers: dict[str, str]) -> int:
        connection = http.client.HTTPConnection("127.0.0.1", 5280, timeout=60)
        connection.request(method, "/webmail/", headers=headers)
        return connection.getresponse().status

    assert status("POST", {"Content-Length": "100000", "Cookie": "webmail_uploads=" + "0" * 32}) == 413
    database = sqlite3.connect("/srv/mail/webmail/roundcube.db", timeout=60)

    def sessions(has_user: bool) -> set[str]:
        rows = database.execute("SELECT sess_id, vars FROM session")
        return {name for name, values in rows if (b"username|" in base64.b64decode(values)) == has_user}

    logged_in = sessions(True)
    with database:
        insert = "INSERT INTO session (sess_id, changed, ip, vars) VALUES (?, datetime(), '', '')"
        database.executemany(insert, [(number,) for number in range(10_000)])
    assert status("GET", {}) == 200
    assert logged_in and sessions(True) == logged_in and len(sessions(False)) <= 5001


def main() -> None:
    assert all(map(os.path.exists, PRIVATE))
    os.setgroups([])
    os.setgid(ROUNDCUBE)
    os.setuid(ROUNDCUBE)
    assert not [path for path in [*PRIVATE, "/etc/thermidor/current/tls.key"] if os.access(path, os.R_OK)]
    sockets = [line.split() for line in Path("/proc/net/tcp").read_text().splitlines()]
    sieve = [local for _, local, _, state, *_ in sockets if state == "0A" and int(local[-4:], 16) in (4190, 14190)]
    assert sieve == ["0100007F:105E"], f"ManageSieve is not on loopback alone: {sieve}"
    check_space_for_visitors()
    check_migration()
    assert build_opener(ProxyHandler({})).open("http://127.0.0.1:5280/health", timeout=60).status == 204


if __name__ == "__main__":
    main()
