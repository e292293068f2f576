"""Sends the corpus to a home as servers and people do, fetches it with isync, and compares the two.

    many.py send SEED COUNT     until each message is accepted or refused for good
    many.py fetch               one run of isync
    many.py compare SEED
"""

import collections
import functools
import heapq
import json
import re
import smtplib
import threading
import time

import corpus
import dkim
import dkim.dnsplug
from programs import DOMAIN, HOST, INTERNET, ROOT, STRANGER, as_person, as_server, main, password, run

SENDERS = 4
MESSAGES_A_CONNECTION = 20
AGAIN_S = 20
RECIPIENT = f"marie@{DOMAIN}"
SENT = INTERNET / "sent"
COPY = INTERNET / "copy"


def is_submitted(number):
    """A seventh comes from a person of the home, and is signed."""
    return number % 7 == 0


class Post:
    def __init__(self, seed, count):
        self.seed, self.lock = seed, threading.Lock()
        # When each message is due, and its number.
        self.waiting = [(0, number) for number in range(count)]
        self.accepted, self.refused, self.unanswered = 0, {}, collections.Counter()

    def next(self):
        with self.lock:
            return heapq.heappop(self.waiting) if self.waiting else None

    def offer(self, smtp, number):
        sender = f"paul@{DOMAIN}" if is_submitted(number) else STRANGER
        path = SENT / str(number)
        if not path.exists():
            path.write_bytes(corpus.message(self.seed, number, sender, RECIPIENT))
        code, text = smtp.mail(sender, ["BODY=8BITMIME"])
        if code == 250:
            code, text = smtp.rcpt(RECIPIENT)
        if code == 250:
            self.unanswered[number] += 1
            code, text = smtp.data(path.read_bytes())
            self.unanswered[number] -= 1
        if code != 250:
            raise smtplib.SMTPResponseException(code, text)

    def work(self):
        connections, offered = {}, 0
        while due := self.next():
            time.sleep(max(0, due[0] - time.monotonic()))
            number, kind = due[1], is_submitted(due[1])
            try:
                if kind not in connections:
                    connections[kind] = as_person("paul") if kind else as_server()
                self.offer(connections[kind], number)
                offered += 1
                with self.lock:
                    self.accepted += 1
                    (INTERNET / "accepted.new").write_text(str(self.accepted))
                    (INTERNET / "accepted.new").rename(INTERNET / "accepted")
                if offered % MESSAGES_A_CONNECTION:
                    continue
            except OSError as error:
                with self.lock:
                    if getattr(error, "smtp_code", 0) >= 500:
                        self.refused[number] = str(error)
                    else:
                        heapq.heappush(self.waiting, (time.monotonic() + AGAIN_S, number))
                if not isinstance(error, smtplib.SMTPResponseException):
                    time.sleep(0.5)
            while connections:
                connections.popitem()[1].close()


def send(seed, count):
    SENT.mkdir()
    post = Post(seed, int(count))
    threads = [threading.Thread(target=post.work) for _ in range(SENDERS)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    assert post.accepted + len(post.refused) == int(count), "a sender has failed"
    (INTERNET / "answers.json").write_text(json.dumps({"refused": post.refused, "unanswered": +post.unanswered}))


def fetch():
    COPY.mkdir(exist_ok=True)
    settings = INTERNET / "mbsyncrc"
    settings.write_text(
        f"IMAPStore home\nHost {HOST}\nUser {RECIPIENT}\nPass {password('marie')}\nSSLType IMAPS\n"
        f"SystemCertificates no\nCertificateFile {ROOT}\n\n"
        f"MaildirStore copy\nPath {COPY}/\nInbox {COPY}/INBOX\n\n"
        "Channel all\nFar :home:\nNear :copy:\nPatterns INBOX Junk\nSync Pull\nCreate Near\nExpunge Near\nSyncState *\n"
    )
    run("mbsync", "--config", settings, "all")


def split(message):
    head, _, body = message.partition(b"\r\n\r\n")
    return re.split(rb"\r\n(?![ \t])", head), body


def is_unchanged(sent, kept):
    """Servers may add header fields; the sender's must all be there in their order."""
    (fields, body), (kept_fields, kept_body) = split(sent), split(kept)
    remaining = iter(kept_fields)
    return body == kept_body and all(field in remaining for field in fields)


def compare(seed):
    answers = json.loads((INTERNET / "answers.json").read_text())
    copies, in_junk = collections.defaultdict(list), 0
    for path in [*COPY.glob("*/cur/*"), *COPY.glob("*/new/*")]:
        message = corpus.crlf(path.read_bytes())
        if serial := re.search(rb"\nX-Serial: (\d+)", message):
            copies[serial[1].decode()].append(message)
            in_junk += path.parts[-3] == "Junk"
    key = functools.cache(dkim.dnsplug.get_txt)
    wrong = {"refused": list(answers["refused"].items()), "lost": [], "doubled": [], "changed": [], "unsigned": []}
    numbers, repeated = [path.name for path in SENT.iterdir() if path.name not in answers["refused"]], 0
    for number in numbers:
        kept = copies[number]
        # Postfix gives each message that it accepts an id, so two copies with one id are its own doing.
        ids = {re.search(rb"\(Postfix\)[^;]*? id (\w+)", message)[1] for message in kept}
        repeated += len(ids) > 1
        findings = {
            "lost": not kept,
            "doubled": len(kept) > len(ids) or len(ids) > 1 + answers["unanswered"].get(number, 0),
            "changed": not all(is_unchanged((SENT / number).read_bytes(), message) for message in kept),
            "unsigned": is_submitted(int(number)) and not all(dkim.verify(message, dnsfunc=key) for message in kept),
        }
        for finding in filter(findings.get, findings):
            wrong[finding].append(int(number))
    counts = ", ".join(f"{len(found)} {finding}" for finding, found in wrong.items())
    print(f"seed {seed}: {len(numbers)} accepted, {counts}; {repeated} repeated after a lost 250, {in_junk} in Junk")
    assert not any(wrong.values()), {finding: sorted(found)[:10] for finding, found in wrong.items() if found}


main(globals())
