"""Finds, fetches and remembers the MTA-STS policies of other domains (RFC 8461).

They are kept on the volume, so an attacker who hides a policy gains nothing from a restart or a failover.
"""

import http.client
import json
import os
import re
import signal
import ssl
import subprocess
import time
from pathlib import Path
from typing import NamedTuple

from dns_lookup import LookupFailed, look_up

CACHE = Path("/srv/mail/tls-policies")
FETCH_TIMEOUT_S = 15
FETCH_RETRY_DELAY_S = 300
REFRESH_INTERVAL_S = 24 * 3600
MAX_AGE_MAX_S = 31_557_600
POLICY_MAX_BYTES = 64 * 1024
MX_PATTERN = re.compile(r"(\*\.)?[a-z0-9-]+(\.[a-z0-9-]+)+")


class Policy(NamedTuple):
    mode: str
    mx: list[str]
    max_age_s: int


class Entry(NamedTuple):
    """What is known of a domain."""

    # The last policy that was fetched, and the id under which it was announced.
    text: str = ""
    id: str = ""
    fetched_at: float = 0
    # The last fetch that has failed since.
    failed_id: str = ""
    failed_at: float = 0

    def policy(self, now: float) -> Policy | None:
        policy = parse(self.text) if self.text else None
        return policy if policy and now - self.fetched_at < policy.max_age_s else None

    def needs_fetch(self, announced: str, now: float) -> bool:
        if announced == self.failed_id and abs(now - self.failed_at) < FETCH_RETRY_DELAY_S:
            return False
        return announced != self.id or self.policy(now) is None or abs(now - self.fetched_at) >= REFRESH_INTERVAL_S


def parse(text: str) -> Policy:
    fields: dict[str, list[str]] = {}
    for line in text.splitlines():
        key, _, value = line.partition(":")
        fields.setdefault(key.strip(), []).append(value.strip())

    # Of any repeated field but `mx`, the first counts.
    version, mode, max_age = (fields.get(key, [""])[0] for key in ("version", "mode", "max_age"))
    mx = [pattern.lower().removesuffix(".") for pattern in fields.get("mx", [])]
    if version != "STSv1" or mode not in ("enforce", "testing", "none") or not re.fullmatch(r"[0-9]{1,10}", max_age):
        raise ValueError("it lacks a valid version, mode or max_age")
    if mode != "none" and not (mx and all(MX_PATTERN.fullmatch(pattern) for pattern in mx)):
        raise ValueError("its mx lines are missing or invalid")
    return Policy(mode, mx, min(int(max_age), MAX_AGE_MAX_S))


def announced_id(domain: str) -> str | None:
    texts = [b"".join(record.strings).decode("ascii", "replace") for record in look_up(f"_mta-sts.{domain}", "TXT").records]
    announcements = [text for text in texts if re.match(r"v=STSv1\s*;", text)]
    if len(announcements) != 1:
        return None
    found = re.search(r";\s*id=([A-Za-z0-9]{1,32})\s*(;|$)", announcements[0])
    return found[1] if found else None


def time_out(_signal: int, _frame: object) -> None:
    raise TimeoutError(f"it takes longer than {FETCH_TIMEOUT_S} s")


def fetch(domain: str) -> str:
    """Follows no redirect. The alarm also ends a response that trickles in."""
    # The socket's own timeout leaves time for another address of the host.
    connection = http.client.HTTPSConnection(f"mta-sts.{domain}", timeout=FETCH_TIMEOUT_S / 3, context=ssl.create_default_context())
    signal.signal(signal.SIGALRM, time_out)
    signal.alarm(FETCH_TIMEOUT_S)
    try:
        connection.request("GET", "/.well-known/mta-sts.txt")
        response = connection.getresponse()
        body = response.read(POLICY_MAX_BYTES + 1)
    finally:
        signal.alarm(0)
        connection.close()

    kind = response.getheader("Content-Type", "").partition(";")[0].strip().lower()
    if response.status != 200 or kind != "text/plain" or len(body) > POLICY_MAX_BYTES:
        raise ValueError(f"the response, with status {response.status}, is not a short plain text")
    text = body.decode()
    parse(text)
    return text


def warn(text: str) -> None:
    """Writes to Postfix' log. The standard streams are the connection to its client."""
    silent = subprocess.DEVNULL
    command = ["/usr/sbin/postlog", "-p", "warn", "-t", "postfix/tls-policy", text]
    subprocess.run(command, stdin=silent, stdout=silent, stderr=silent, check=False)


def load(domain: str) -> Entry:
    try:
        return Entry(**json.loads((CACHE / domain).read_text()))
    except FileNotFoundError:
        return Entry()
    except (OSError, ValueError, TypeError) as why:
        warn(f"can't read the saved MTA-STS policy of {domain}: {why}")
        return Entry()


def save(domain: str, entry: Entry) -> None:
    """A full volume must not keep mail from leaving it."""
    draft = CACHE / f".{os.getpid()}"
    try:
        with draft.open("w") as file:
            json.dump(entry._asdict(), file)
            file.flush()
            os.fsync(file.fileno())
        draft.replace(CACHE / domain)
    except OSError as why:
        warn(f"can't save the MTA-STS policy of {domain}: {why}")


def current_policy(domain: str) -> Policy | None:
    """A saved policy holds until it expires or another is fetched, whatever has become of its DNS record."""
    entry, now = load(domain), time.time()
    try:
        announced = announced_id(domain)
    except LookupFailed as why:
        warn(str(why))
        announced = None

    if announced is not None and entry.needs_fetch(announced, now):
        try:
            entry = Entry(text=fetch(domain), id=announced, fetched_at=now)
        except (OSError, ValueError, http.client.HTTPException) as why:
            warn(f"can't fetch the MTA-STS policy of {domain}: {why}")
            entry = entry._replace(failed_id=announced, failed_at=now)
        save(domain, entry)
    return entry.policy(now)
