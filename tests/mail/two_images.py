"""Runs a released mail image, the present one, and both once more, on one volume. Each must find what the other has left.

two_images.py RELEASED PRESENT

It needs a machine of the lab, because the containers use that machine's network.
"""

import base64
import http.client
import imaplib
import re
import smtplib
import ssl
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

SERVER = "127.0.0.1"
CONTAINER = "two-images"
TLS = ssl._create_unverified_context()
FOLDERS = ["INBOX", "Sent", "Bills", "Entw&APw-rfe.2026"]
# More than a message's name has letters for.
KEYWORDS = " ".join(f"k{number}" for number in range(30))
RULES = 'require "fileinto"; if header :contains "Subject" "bill" { fileinto "Bills"; }'
REDIS = "redis-cli -s /run/filter/redis/socket"


def run(*command: str) -> str:
    return subprocess.run(command, stdout=subprocess.PIPE, text=True, check=True).stdout.strip()


def shell(line: str) -> str:
    return run("docker", "exec", CONTAINER, "bash", "-ec", line)


def until(what: str, is_so: Callable[[], object]) -> None:
    deadline = time.monotonic() + 120
    while True:
        with suppress(OSError, subprocess.CalledProcessError):
            if is_so():
                return
        assert time.monotonic() < deadline, f"never: {what}"
        time.sleep(0.2)


def configure(folder: Path, has_features: bool) -> None:
    folder.mkdir(parents=True)
    files = {
        "version": "1",
        "settings": "domain=example.org\nhostname=mail.example.org\nmessage_max_bytes=1000000",
        "passwd": f"david:{{SHA512-CRYPT}}{run('openssl', 'passwd', '-6', 'sesame')}::::::",
        "accounts": "david@example.org david",
        "aliases": "postmaster@example.org david@example.org",
    }
    if has_features:
        files |= {"quotas": "david 9000000", "calendars": "", "managesieve": ""}
        files["filter"] = f"domains=example.org\nspam_filter=yes\nresolver={SERVER}:53"
    for name, text in files.items():
        (folder / name).write_text(text + "\n")
    request = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=mail.example.org"
    run(*request.split(), "-keyout", f"{folder}/tls.key", "-out", f"{folder}/tls.crt")


def log_in() -> imaplib.IMAP4:
    imap = imaplib.IMAP4_SSL(SERVER, ssl_context=TLS, timeout=120)
    imap.login("david", "sesame")
    return imap


def message(subject: str) -> bytes:
    words = "Please find our yearly offer for garden chairs, tables, lamps, cushions and parasols enclosed with this letter"
    head = f"From: ann@example.com\r\nSubject: {subject}\r\nMessage-ID: <{subject}@example.com>"
    return f"{head}\r\n\r\n{words}, {subject}.\r\n".encode()


def send(subject: str) -> None:
    with smtplib.SMTP(SERVER, 25, "out.example.com", timeout=120) as smtp:
        smtp.sendmail("ann@example.com", "david@example.org", message(subject))


def arrives(imap: imaplib.IMAP4, folder: str, subject: str) -> None:
    until(subject, lambda: imap.select(folder) and len(imap.search(None, "BODY", subject)[1][0].split()) == 1)


def calendar(method: str, name: str, body: str = "") -> str:
    connection = http.client.HTTPConnection(SERVER, 5232, timeout=120)
    login = base64.b64encode(b"david:sesame").decode()
    headers = {"Authorization": f"Basic {login}", "X-Real-Ip": "192.0.2.7", "X-Forwarded-For": "192.0.2.7"}
    connection.request(method, f"/dav/david/calendar/{name}", body, headers)
    answer = connection.getresponse()
    assert answer.status < 300, (method, name, answer.status)
    return answer.read().decode()


def mailboxes(imap: imaplib.IMAP4) -> dict[str, object]:
    """What a mail program remembers."""
    found: dict[str, object] = {}
    for folder in FOLDERS:
        numbers = imap.status(folder, "(MESSAGES UIDNEXT UIDVALIDITY HIGHESTMODSEQ)")
        imap.select(folder)
        messages = str(imap.fetch("1:*", "(UID FLAGS INTERNALDATE RFC822.SIZE BODY.PEEK[])"))
        threads = imap.thread("REFERENCES", "UTF-8", "ALL")
        found[folder] = numbers, re.sub(r" ?\\\\Recent", "", messages), threads, imap.lsub('""', folder)[1] != [None]
        imap.unselect()
    return found


def features() -> dict[str, object]:
    until("Redis answers", lambda: shell(f"{REDIS} ping") == "PONG")
    until("Radicale answers", lambda: calendar("GET", ""))
    changes = calendar("REPORT", "", '<sync-collection xmlns="DAV:"><sync-token/><prop><getetag/></prop></sync-collection>')
    return {
        "rules": shell("doveadm sieve list -u david | sort; cat /srv/mail/boxes/david/.dovecot.sieve"),
        "quota": shell("doveadm -f tab quota get -u david"),
        "learned": shell(f"{REDIS} hget RS learns_spam; {REDIS} keys 'RS_*' | sort"),
        "events": sorted(calendar("GET", "").splitlines()),
        "tags and token": sorted(re.findall(">([^<]+)<", changes)),
    }


def use_mailboxes(imap: imaplib.IMAP4, turn: int) -> None:
    for folder in FOLDERS:
        imap.create(folder)
        imap.subscribe(folder)
        for flags in [r"\Deleted", r"\Seen \Flagged $Forwarded", rf"\Draft {KEYWORDS}"]:
            assert imap.append(folder, flags, '"01-Feb-2020 10:00:00 +0000"', message(f"stored{turn}"))[0] == "OK"
        imap.select(folder)
        imap.expunge()
        assert imap.store("1", "+FLAGS", f"turn{turn}")[0] == "OK"
    send(f"letter{turn}")
    arrives(imap, "INBOX", f"letter{turn}")


def use_features(imap: imaplib.IMAP4, turn: int) -> None:
    shell(f"echo '{RULES}' | doveadm sieve put -u david -a rules{turn}")
    send(f"bill{turn}")
    arrives(imap, "Bills", f"bill{turn}")
    assert imap.copy("*", "Junk")[0] == "OK"
    until("the filter has learned", lambda: shell(f"{REDIS} hget RS learns_spam") == str(turn + 1))
    shell(f"{REDIS} bgrewriteaof")
    until("Redis has rewritten its file", lambda: "aof_rewrite_in_progress:0" in shell(f"{REDIS} info persistence"))
    event = f"BEGIN:VEVENT\nUID:{turn}\nDTSTAMP:20260101T100000Z\nDTSTART:20260102T100000Z\nEND:VEVENT"
    until("Radicale answers", lambda: calendar("GET", ""))
    calendar("PUT", f"{turn}.ics", f"BEGIN:VCALENDAR\nVERSION:2.0\nPRODID:test\n{event}\nEND:VCALENDAR\n")


def take_turn(turn: int, left: dict[str, object], has_features: bool) -> dict[str, object]:
    """Checks what the other image has left, adds to it, and returns what this one leaves."""
    until("IMAP answers", lambda: log_in().logout())
    until("SMTP answers", lambda: smtplib.SMTP(SERVER, 25, "out.example.com", timeout=120).quit())
    imap = log_in()
    if left:
        for name, found in (mailboxes(imap) | (features() if has_features else {})).items():
            assert found == left[name], f"{name} in turn {turn}:\n{left[name]}\n{found}"
        shell("postsuper -H ALL; postqueue -f")
        arrives(imap, "Bills" if has_features else "INBOX", f"queuedbill{turn - 1}")
    use_mailboxes(imap, turn)
    if has_features:
        use_features(imap, turn)
    imap.unselect()
    shell("rm /run/dovecot/lmtp; doveadm service stop lmtp")
    send(f"queuedbill{turn}")
    until("it waits in the queue", lambda: '"hold"' in shell("postsuper -h ALL deferred; postqueue -j"))
    left = mailboxes(imap) | (features() if has_features else {})
    log = run("sh", "-c", f"docker logs {CONTAINER} 2>&1")
    # Each version compiles the Sieve scripts anew. A search may come before the index listens.
    assert not re.search("Error: (?!sieve: binary|fts-solr: .*Connection refused)|hyperscan cache|Panic: |Corrupt|is damaged", log)
    return left


def main(folder: Path, released: str, present: str) -> None:
    has_features = "features" in run("docker", "run", "--rm", "--entrypoint=ls", released, "/usr/share/thermidor")
    configure(folder / "config/current", has_features)
    options = f"--init --network=host --read-only --tmpfs=/run --tmpfs=/tmp --env=THERMIDOR_INGRESS={SERVER}".split()
    mounts = [f"--volume={folder}/config:/etc/thermidor", f"--volume={folder}/volume:/srv/mail"]
    left: dict[str, object] = {}
    for turn, image in enumerate([released, present] * 2):
        run("docker", "run", "--detach", f"--name={CONTAINER}", *options, *mounts, image)
        try:
            left = take_turn(turn, left, has_features)
        finally:
            subprocess.run(["docker", "logs", CONTAINER], stdout=sys.stderr, check=True)
            run("docker", "rm", "--force", CONTAINER)


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as temporary:
        main(Path(temporary), *sys.argv[1:])
