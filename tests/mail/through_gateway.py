"""Other servers and mail programs as they meet a home behind a gateway. They know only its names."""

import concurrent.futures
import imaplib
import smtplib
import ssl
import sys
import time

from programs import DOMAIN, HOST, INTERNET, ROOT, STRANGER, eventually, password

MARIE = f"marie@{DOMAIN}"
VERIFIED = ssl.create_default_context(cafile=ROOT)


def hand_over(server, sender, to, subject):
    server.sendmail(sender, to, f"From: {sender}\r\nTo: {to}\r\nSubject: {subject}\r\n\r\nHello.\r\n")


def headers(subject):
    with imaplib.IMAP4_SSL(HOST, ssl_context=VERIFIED, timeout=90) as box:
        box.login(MARIE, password("marie"))
        box.select(readonly=True)
        found = box.search(None, "SUBJECT", f'"{subject}"')[1][0].split()
        return [box.fetch(number, "(BODY[HEADER])")[1][0][1].decode() for number in found]


def is_there(subject):
    """The home's own certificate answers, and Postfix has seen the sender's address."""
    assert "[203.0.113.20]" in eventually(f"the message {subject}", lambda: headers(subject))[0]


def arrives(subject):
    with smtplib.SMTP(HOST, timeout=90, local_hostname="post.example.com") as server:
        hand_over(server, STRANGER, MARIE, subject)
    is_there(subject)


def submit(subject):
    with smtplib.SMTP_SSL(HOST, context=VERIFIED, timeout=90) as server:
        server.login(MARIE, password("marie"))
        hand_over(server, MARIE, STRANGER, subject)


def leaves(subject, gateway):
    submit(subject)
    received = INTERNET / "received" / "post"
    eventually(f"the message {subject}", lambda: any(subject in file.read_text() for file in received.glob("*")))
    assert f"Post {gateway} {STRANGER} accepted" in (INTERNET / "servers.log").read_text()


def stream():
    """Two senders a second, until the file `stop` exists. One that was greeted may be cut off, and would try again."""

    def one(number):
        began = time.monotonic()
        server = smtplib.SMTP(HOST, timeout=90, local_hostname="post.example.com")
        waited_s = time.monotonic() - began
        try:
            hand_over(server, STRANGER, MARIE, f"stream-{number}-")
        except smtplib.SMTPServerDisconnected:
            return None, waited_s
        finally:
            server.close()
        return f"stream-{number}-", waited_s

    senders = []
    with concurrent.futures.ThreadPoolExecutor(200) as pool:
        while not (INTERNET / "stop").exists():
            senders.append(pool.submit(one, len(senders)))
            time.sleep(0.5)
    outcomes = [sender.result() for sender in senders]
    accepted = [subject for subject, _ in outcomes if subject]
    print(f"{len(accepted)} of {len(outcomes)} accepted; the longest wait was {max(s for _, s in outcomes):.1f} s")
    assert outcomes[-1][0] and len(accepted) > len(outcomes) / 2

    def has_all():
        there = "".join(headers("stream-"))
        return all(subject in there for subject in accepted)

    eventually("all accepted messages", has_all)


if __name__ == "__main__":
    globals()[sys.argv[1]](*sys.argv[2:])
