"""Uses a mail server that signs and filters, with dkimpy as the judge and Knot as the only name server.

filter.py SERVER OWN_ADDRESS DNS_PORT RELAY_PORT FOLDER STEP [SELECTOR TEXT]...
"""

import base64
import email
import email.policy
import email.utils
import imaplib
import smtplib
import socket
import ssl
import struct
import subprocess
import sys
import time
from pathlib import Path

import dkim
import dns.exception
import dns.resolver
import nacl.signing
from aiosmtpd.controller import Controller
from aiosmtpd.smtp import Envelope

server, own_address, dns_port, relay_port, folder, step, *published = sys.argv[1:]
TLS = ssl._create_unverified_context()
BANK_KEY = nacl.signing.SigningKey.generate()
BANK, STRANGER, LISTED, REFUSED_LOOKUP = "192.0.2.1", "198.51.100.1", "203.0.113.2", "203.0.113.3"
TEXT = "Dear Marie,  \r\n\r\nthe café opens at nine on Sunday, and we could all meet there before the walk.\r\n.\r\n"


def until(what, condition):
    deadline = time.monotonic() + 60
    while not (found := condition()):
        assert time.monotonic() < deadline, f"never: {what}"
        time.sleep(0.05)
    return found


def start_knot():
    def txt(name, text):
        return f"{name}. TXT " + " ".join(f'"{text[at:at + 200]}"' for at in range(0, len(text), 200))

    bank_public = base64.b64encode(bytes(BANK_KEY.verify_key)).decode()
    zone = ["$TTL 60", ". SOA ns. hostmaster. 1 60 60 60 60", ". NS ns.", "ns. A 192.0.2.53"]
    zone += [txt(f"{name}._domainkey.example.org", text) for name, text in zip(published[::2], published[1::2])]
    zone += [
        txt("bank.example.com", f"v=spf1 ip4:{BANK} -all"),
        txt("_dmarc.bank.example.com", "v=DMARC1; p=reject"),
        txt("s._domainkey.bank.example.com", f"v=DKIM1; k=ed25519; p={bank_public}"),
        "2.0.0.127.zen.spamhaus.org. A 127.0.0.2",
        "2.113.0.203.zen.spamhaus.org. A 127.0.0.4",
        "3.113.0.203.zen.spamhaus.org. A 127.255.255.254",
        "*.dbl.spamhaus.org. A 127.255.255.254",
        txt("_dmarc.strict.net", "v=DMARC1; p=none; aspf=s"),
    ]
    for domain in ["club.net", "lists.club.net", "otherclub.net", "other.github.io", "other.xn--55qx5d.cn", "lists.strict.net"]:
        zone += [txt(domain, f"v=spf1 ip4:{BANK} -all"), txt(f"s._domainkey.{domain}", f"v=DKIM1; k=ed25519; p={bank_public}")]
    Path(folder, "zone").write_text("\n".join(zone) + "\n")
    Path(folder, "knot.conf").write_text(
        f"server:\n  rundir: {folder}\n  listen: {own_address}@{dns_port}\ndatabase:\n  storage: {folder}\n"
        f"zone:\n  - domain: .\n    file: {folder}/zone\n"
    )
    return subprocess.Popen(["/usr/sbin/knotd", "-c", f"{folder}/knot.conf"])


def look_up(name, timeout=1):
    resolver = dns.resolver.Resolver(configure=False)
    resolver.nameservers, resolver.port = [own_address], int(dns_port)
    try:
        return b"".join(resolver.resolve(name.decode(), "TXT", lifetime=timeout)[0].strings)
    except dns.exception.DNSException:
        return None


def message(subject, author, more=""):
    return (
        f"{more}From: {author}\r\nTo: marie@example.org\r\nSubject: {subject}\r\n"
        f"Date: {email.utils.formatdate()}\r\nMessage-ID: <{subject}@{author.split('@')[-1].strip('>')}>\r\n"
        "MIME-Version: 1.0\r\nContent-Type: text/plain; charset=utf-8\r\nContent-Transfer-Encoding: 8bit\r\n"
        f"\r\n{TEXT}{subject}\r\n"
    ).encode()


def send(smtp, sender, to, text, options=()):
    """Returns the code of the answer to the message."""
    with smtp:
        try:
            smtp.sendmail(sender, to, text, rcpt_options=options)
        except smtplib.SMTPDataError as refusal:
            return refusal.smtp_code
    return 250


def submit(text, to="marie@example.org", options=()):
    smtp = smtplib.SMTP_SSL(server, 465, "phone.example", context=TLS, timeout=60)
    smtp.login("marie", "sesame")
    return send(smtp, "marie@example.org", to, text, options)


def come_from(client, sender, text, to="marie@example.org"):
    smtp = smtplib.SMTP(local_hostname="out.example.com")
    smtp.sock = socket.create_connection((server, 10025), 60)
    addresses = socket.inet_aton(client) + socket.inet_aton("10.0.0.1") + struct.pack(">HH", 4711, 25)
    smtp.sock.sendall(b"\r\n\r\n\0\r\nQUIT\n\x21\x11\0\x0c" + addresses)
    assert smtp.getreply()[0] == 220
    return send(smtp, sender, to, text)


def hand_over(client, sender, text):
    """As the container does with what a friend has held. That port is on its loopback, so the test has a way there."""
    smtp = smtplib.SMTP(server, 30026, "out.example.com", timeout=60)
    smtp.ehlo()
    assert smtp.docmd("XCLIENT", f"ADDR={client} NAME=[UNAVAILABLE]")[0] == 220
    smtp.ehlo()
    return send(smtp, sender, "marie@example.org", text)


def find(subject, mailbox="INBOX"):
    def search():
        marie.select(mailbox)
        return marie.search(None, "SUBJECT", f'"{subject}"')[1][0].split()

    return until(f"{subject} in {mailbox}", search)[0]


def fetch(subject, mailbox="INBOX"):
    return marie.fetch(find(subject, mailbox), "(BODY.PEEK[])")[1][0][1]


def headers(text, name):
    return [" ".join(value.split()) for value in email.message_from_bytes(text).get_all(name, [])]


def assert_signed(text):
    [signature] = headers(text, "DKIM-Signature")
    assert "a=rsa-sha256;" in signature and "d=example.org;" in signature, text
    assert dkim.verify(text, dnsfunc=look_up), text


def signed_by(domain: str, text: bytes) -> bytes:
    key = base64.b64encode(bytes(BANK_KEY))
    return bytes(dkim.sign(text, b"s", domain.encode(), key, signature_algorithm=b"ed25519-sha256")) + text


class Relay:
    """Keeps what leaves the server, by its recipient. Like many servers, aiosmtpd refuses long lines."""

    def __init__(self) -> None:
        self.got: dict[str, bytes] = {}

    async def handle_DATA(self, _server: object, _session: object, envelope: Envelope) -> str:
        self.got[envelope.rcpt_tos[0]] = envelope.original_content or b""
        return "250 OK"

    def passes(self, text: bytes) -> bytes:
        to = f"{time.monotonic_ns()}@elsewhere.example"
        assert submit(text, to) == 250, text
        until(f"{text[:200]!r} at the relay", lambda: to in self.got)
        assert_signed(self.got[to])
        return self.got[to]


def signing():
    for subject, author in [("own", "Marie <Marie@example.org>"), ("alias", "contact+x@example.org")]:
        sent = message(subject, author)
        assert submit(sent) == 250
        assert fetch(subject).endswith(sent)
        assert_signed(fetch(subject))
    for author, more in [
        ("paul@example.org", ""),
        ("marie@bank.example.com", ""),
        ("marie@example.org, paul@example.org", ""),
        ("marie@example.org", "From: paul@example.org\r\n"),
    ]:
        assert submit(message("forged", author, more)) == 554, author
    assert submit(message("scan", "scanner@home")) == 250
    for client in ["127.0.0.1", "192.168.1.9"]:
        assert come_from(client, "marie@example.org", message(client, "marie@example.org")) == 250
    for subject in ["scan", "127.0.0.1", "192.168.1.9"]:
        assert not headers(fetch(subject), "DKIM-Signature"), subject


def devices() -> None:
    """What a scanner sends to the internet leaves complete, under its account's address, and signed."""
    scan = b"From: Scanner <scanner@home>\r\nSubject: from-a-device\r\n\r\nA page.\r\n"
    smtp = smtplib.SMTP_SSL(server, 465, "scanner.example", context=TLS, timeout=60)
    smtp.login("marie", "sesame")
    assert send(smtp, "scanner@home", ["marie@example.org", "ann@elsewhere.example"], scan) == 250
    got = fetch("from-a-device")
    assert_signed(got)
    assert headers(got, "From") == ['"Scanner" <marie@example.org>'], got
    assert headers(got, "Return-Path") == ["<marie@example.org>"], got
    for name in ["Date", "Message-ID"]:
        assert len(headers(got, name)) == 1, got
        assert not dkim.DKIM(got.replace(headers(got, name)[0].encode(), b"other")).verify(dnsfunc=look_up), name


def long_headers() -> None:
    ids = [f"<{number}@thread.example>" for number in range(900)]
    for name, values in [
        ("References", [" ".join(ids)]),
        ("references", [",".join(ids)]),
        ("To", [", ".join(ids[:70]) + ",\r\n\t" + ", ".join(ids)]),
        ("Cc", [ids[0], ",".join(ids), ids[1]]),
        ("Subject", ["é" * 1500]),
        ("X-Other", ["word " * 300 + "end"]),
        *(("Subject", ["x" * length]) for length in [989, 990]),
    ]:
        head = "".join(f"{name}: {value}\r\n" for value in values)
        got = relay.passes(f"From: marie@example.org\r\n{head}\r\n{TEXT}".encode()).decode()
        found = email.message_from_string(got).get_all(name, [])
        assert ["".join(one.split()) for one in found] == ["".join(one.split()) for one in values], got
        assert all(one in got for one in ids if one in head), got
    relay.passes(f"From: marie@example.org\r\nCc:\r\nCc: {', '.join(ids * 4)}\r\n\r\n{TEXT}".encode())
    relay.passes(f"From: {'Scanner ' * 200}<scanner@home>\r\n\r\n{'x' * 999}\r\n".encode())


def long_bodies() -> None:
    def contents(text: bytes) -> list[object]:
        return [part.get_payload(decode=True) for part in email.message_from_bytes(text, policy=email.policy.SMTP).walk()]

    html = "Content-Transfer-Encoding: 8bit\r\nContent-Type: text/html; charset=utf-8\r\n\r\n" + '<p id="é">. ' * 5500
    parts = [
        html,
        "\r\n\r\n" + "." * 999,
        "\r\n" + "x" * 998,
        "Content-Transfer-Encoding: BASE64\r\n\r\n" + "QUJD" * 600,
        "Content-Transfer-Encoding: quoted-printable\r\n\r\n" + "=C3=A9x" * 600 + "=\r\nend",
        f"Content-Type: message/rfc822\r\n\r\nSubject: {'word ' * 300}\r\n{html}",
        f"Content-Type: multipart/related; boundary=b+2\r\n\r\n--b+2\r\n{html}\r\n--b+2--",
        f'Content-Type: multipart/related; boundary="b\r\n 3"\r\n\r\n--b 3\r\n{html}\r\n--b 3--',
        f"Content-Type: multipart/digest; boundary=b4\r\n\r\n--b4\r\n\r\n{html}\r\n--b4--",
        f"Content-Type: message/global\r\n\r\n{html}",
    ]
    mixed = 'Content-Type: multipart/mixed;\r\n Boundary="b+"\r\n' + "".join(f"\r\n--b+\r\n{part}" for part in parts)
    for rest in [*parts, mixed + "\r\n--b+--"]:
        sent = f"From: marie@example.org\r\nSubject: long-lines\r\n{rest}\r\n".encode()
        assert contents(relay.passes(sent)) == contents(sent), rest[:200]
    assert submit(sent) == 250
    assert fetch("long-lines").endswith(sent.partition(b"\r\n\r\n")[2]), "mail within the home has changed"
    for head in ["Content-Transfer-Encoding: (a scan) base64", "Content-Type: multipart/mixed; boundary=other"]:
        got = relay.passes(f"From: marie@example.org\r\n{head}\r\n\r\n--b\r\n\r\n{'QUJD' * 600}\r\n".encode())
        assert b"quoted-printable" not in got, got


def hidden_devices() -> None:
    trace = "Received: from phone.example ([10.9.8.7])\r\n\tby phone.example (Postfix); Fri, 2 Jan 2026 10:00:00 +0000\r\n"
    got = relay.passes(message("private", "marie@example.org", trace + "X-Originating-IP: [10.9.8.7]\r\n"))
    assert not any(word in got.decode() for word in ["phone.example", "10.9.8.7", own_address]), got
    own, earlier = headers(got, "Received")
    assert "by mail.example.org (Postfix) with ESMTPSA id" in own and earlier.endswith("+0000"), got
    attached = f"\r\n{trace}\r\n{TEXT}".encode()
    assert relay.passes(b"From: marie@example.org\r\nContent-Type: message/rfc822\r\n" + attached).endswith(attached)


def the_servers_own():
    """Paul's rules answer, forward and refuse. Postfix writes its reports as it writes bounces."""
    for subject in ["holiday", "as-marie", "return"]:
        to_paul = message(subject, "marie@example.org").replace(b"To: marie", b"To: paul")
        assert submit(to_paul, "paul@example.org", ["NOTIFY=SUCCESS"]) == 250
    assert_signed(fetch("away"))
    assert not headers(fetch("not-paul"), "DKIM-Signature")
    assert_signed(fetch("Rejected"))
    assert_signed(fetch("Delivery Report"))
    assert come_from("192.168.1.9", "x@example.com", message("pass-on", "paul@example.org"), "paul@example.org") == 250
    assert not headers(fetch("pass-on"), "DKIM-Signature")


def checking():
    forged = "Authentication-Results: mail.example.org; dkim=pass header.d=forged.example\r\nX-Spam: Yes\r\n"
    sent = signed_by("bank.example.com", message("statement", "info@bank.example.com"))
    assert come_from(BANK, "info@bank.example.com", forged.encode() + sent) == 250
    got = fetch("statement")
    [results] = headers(got, "Authentication-Results")
    assert results.startswith("mail.example.org;") and "forged" not in results, got
    assert all(f"{check}=pass" in results for check in ["spf", "dkim", "dmarc"]), got
    assert got.endswith(sent) and not headers(got, "X-Spam"), got
    assert dkim.ARC(got).verify(dnsfunc=look_up)[0] == dkim.CV_Pass, got

    assert come_from(STRANGER, "info@bank.example.com", message("phish", "info@bank.example.com")) == 250
    assert "dmarc=fail" in headers(fetch("phish", "Junk"), "Authentication-Results")[0]
    assert come_from(LISTED, "bot@example.com", message("doubtful", "bot@example.com")) == 451
    for subject, sender in [("doubtful", "bot@example.com"), ("held", "other@example.com")]:
        assert hand_over(LISTED, sender, message(subject, sender)) == 250, subject
        assert "RBL_SPAMHAUS_XBL" in headers(fetch(subject), "X-Spam-Status")[0]
    sent = signed_by("bank.example.com", message("untouched", "info@bank.example.com", "Cc: customers\r\n"))
    assert hand_over(BANK, "info@bank.example.com", sent) == 250
    assert fetch("untouched").endswith(sent), "held mail has changed"
    assert come_from(REFUSED_LOOKUP, "ann@example.com", message("unknown", "ann@example.com")) == 250
    find("unknown")


def allowing() -> None:
    """All these authors are in `allow_senders`, and only strict.net has a DMARC record."""
    cases = [
        (True, "club.net", BANK, "club.net", ""),
        (True, "club.net", BANK, "Lists.Club.net", ""),
        (True, "news.club.net", STRANGER, "example.net", "club.net"),
        (False, "club.net", STRANGER, "club.net", ""),
        (False, "club.net", BANK, "otherclub.net", "otherclub.net"),
        (False, "club.net", STRANGER, "example.net", "keyless.club.net"),
        (False, "club.github.io", BANK, "other.github.io", "other.github.io"),
        (False, "club.xn--55qx5d.cn", BANK, "other.xn--55qx5d.cn", ""),
        (False, "strict.net", BANK, "lists.strict.net", ""),
    ]
    # The bad Reply-To gives the list a point to take away. Held mail is never greylisted.
    for number, (is_allowed, author, client, sender, signer) in enumerate(cases):
        sent = message(f"club-{number}", f"ann@{author}", "Reply-To: ,\r\n")
        assert hand_over(client, f"ann@{sender}", signed_by(signer, sent) if signer else sent) == 250
        got = fetch(f"club-{number}")
        assert (b"ALLOWED_SENDER" in got) == is_allowed, got


def teaching():
    """Two lessons for spam and one for good mail."""
    for trash in ["Trash", "Papierkorb", "INBOX.Trash", "Archive.Bin"]:
        marie.create(trash)
        marie.append("Junk", None, None, message("imported", "ann@example.com"))
        assert marie._simple_command("MOVE", find("imported", "Junk"), trash)[0] == "OK"
    for subject, source, target in [
        ("unknown", "INBOX", "Junk"),
        ("phish", "Junk", "INBOX"),
        ("scan", "INBOX", "Junk"),
    ]:
        assert marie._simple_command("MOVE", find(subject, source), target)[0] == "OK"
    assert marie.select('"Allowed senders"')[1] == [b"1"]


def certificates() -> None:
    """Port 25 shows its self-signed RSA certificate only to a sender that can't use the home's."""

    def shown(port: int, options: str) -> str:
        command = ["openssl", "s_client", "-starttls", "smtp", "-connect", f"{server}:{port}", *options.split()]
        printed = subprocess.run(command, input="", capture_output=True, text=True, timeout=60, check=False).stdout
        return printed.partition("-----BEGIN")[2].partition("-----END")[0]

    own = shown(587, "")
    assert own
    for options in [
        "-tls1_3 -sigalgs rsa_pss_rsae_sha256:ecdsa_secp256r1_sha256",
        "-tls1_2 -cipher ECDHE-RSA-AES256-GCM-SHA384:ECDHE-ECDSA-AES128-SHA",
    ]:
        assert shown(25, options) == own, options
    for options in ["-tls1_3 -sigalgs rsa_pss_rsae_sha256", "-tls1_2 -cipher ECDHE+aRSA", "-tls1_2 -cipher AES128-SHA"]:
        assert shown(25, options) not in ["", own] and not shown(587, options), options


def without_names():
    assert come_from(STRANGER, "bob@example.net", message("no-resolver", "bob@example.net")) == 250
    find("no-resolver")


marie = imaplib.IMAP4_SSL(server, ssl_context=TLS, timeout=60)
marie.login("marie", "sesame")
if step == "with-names":
    relay = Relay()
    Controller(relay, own_address, int(relay_port), server_hostname="relay.example", ready_timeout=60).start()
    knot = start_knot()
    try:
        until("Knot answers", lambda: look_up(b"bank.example.com", 0.2))
        certificates()
        signing()
        devices()
        long_headers()
        long_bodies()
        hidden_devices()
        the_servers_own()
        checking()
        allowing()
        teaching()
    finally:
        knot.terminate()
        knot.wait()
elif step == "without-names":
    without_names()
else:
    assert step == "without-key", step
    assert submit(message("early", "marie@example.org")) == 451
