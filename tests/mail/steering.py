"""Steers the spam filter by rules, lists and moves, and lets Junk and Trash expire.

It runs inside a mail container that has no network but loopback. `steering.sh IMAGE` starts that.
Two Unbounds with fixed answers stand in for a router that forwards to a public resolver, and for the rest of DNS.
"""

import email
import email.utils
import imaplib
import itertools
import os
import smtplib
import socket
import ssl
import subprocess
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

OWN_SERVER, STRANGER, FORWARDER, OLD_PROVIDER, LISTED = "192.0.2.1", "192.0.2.2", "198.51.100.9", "192.0.2.3", "203.0.113.2"
ROUTER, ROOT = "127.0.0.2", "127.0.0.3"
ALLOWED = '"Allowed senders"'
DAY = 86400
# Headers that give a message the score for greylisting.
DOUBTFUL = "X-PHP-Originating-Script: 1:a.php(1) : eval()'d code\nReply-To: ,\n"
FILTER = """domains=example.org
spam_filter=yes
allow=school.example.com kind@shop.example.com
block=shop.example.com bully@school.example.com
forwarders=marie@old.example.com
forwarder_networks=198.51.100.0/24 2001:db8:1::/48"""
RULES = """require ["fileinto", "vacation", "reject", "copy"];
if address :localpart "From" "rejected" { reject "No."; stop; }
vacation :addresses "marie@example.org" "Back on Monday.";
redirect "paul@example.org";
if address :localpart "From" "filed" { fileinto "Archive"; }
if address :localpart "From" "wanted" { fileinto "INBOX"; }
if address :localpart "From" "kept" { keep; }
"""
numbers = itertools.count(1000)
bodies: dict[str, bytes] = {}


def shell(line: str, given: str = "") -> str:
    return subprocess.run(["bash", "-ec", line], input=given, stdout=subprocess.PIPE, text=True, check=True).stdout.strip()


def until(what: str, is_so: Callable[[], object]) -> None:
    deadline = time.monotonic() + 150
    while True:
        with suppress(OSError):
            if is_so():
                return
        assert time.monotonic() < deadline, f"never: {what}"
        time.sleep(0.1)


def configure() -> None:
    os.mkdir("/etc/thermidor/current")
    os.chdir("/etc/thermidor/current")
    shell("openssl req -x509 -newkey ed25519 -nodes -subj /CN=mail.example.org -keyout tls.key -out tls.crt")
    password = shell("openssl passwd -6 sesame")
    files = {
        "settings": "domain=example.org\nhostname=mail.example.org\nmessage_max_bytes=50000000",
        "passwd": f"marie:{password}::::::\npaul:{password}::::::",
        "accounts": "marie@example.org marie\npaul@example.org paul",
        "aliases": "contact@example.org marie@example.org",
        "quotas": "marie 90000000",
        "filter": FILTER,
        "expiry": "Junk 30\nTrash 7",
        "version": "1",
    }
    for name, text in files.items():
        Path(name).write_text(text + "\n")


def name_server(address: str, records: list[str]) -> subprocess.Popen[bytes]:
    lines = ["server:", f"interface: {address}", 'pidfile: ""', "module-config: iterator", "local-zone: . static"]
    lines += [f"local-data: '{record}'" for record in [". 0 SOA ns. hostmaster. 1 1 1 1 0", *records]]
    Path("/tmp", address).write_text("\n".join([*lines, "remote-control:", "control-enable: no\n"]))
    return subprocess.Popen(["unbound", "-d", "-c", f"/tmp/{address}"])


def start_router() -> None:
    records = [f"{name}.zen.spamhaus.org. A 127.255.255.254" for name in ["2.0.0.127", "2.113.0.203"]]
    records += [f'old.example.com. TXT "v=spf1 ip4:{OLD_PROVIDER} -all"']
    for name in ["bank", "school", "class.school", "preschool", "shop"]:
        records += [f'{name}.example.com. TXT "v=spf1 ip4:{OWN_SERVER} -all"']
        records += [f'_dmarc.{name}.example.com. TXT "v=DMARC1; p=reject"']
    name_server(ROUTER, records)


def log_in(account: str) -> imaplib.IMAP4:
    imap = imaplib.IMAP4_SSL("127.0.0.1", ssl_context=ssl._create_unverified_context(), timeout=120)
    imap.login(account, "sesame")
    return imap


def send(
    author: str, client: str, spam: bool = True, sender: str = "", to: str = "marie", more: str = "", lines: int = 1
) -> str:
    """Returns the subject. Spam has a program attached that poses as a document."""
    subject = f"letter{next(numbers)}"
    attachment = "Content-Type: application/pdf\nContent-Disposition: attachment; filename=bill.pdf.exe"
    text = (
        f"{more}{DOUBTFUL if spam else ''}From: {author}\nTo: marie@example.org\nSubject: {subject}\nMIME-Version: 1.0\n"
        f"Date: {email.utils.formatdate()}\nMessage-ID: <{subject}@example.com>\n"
        f"Content-Type: multipart/mixed; boundary=b\n\n--b\nContent-Type: text/plain\n\nHere is {subject}.\n"
        + (f"--b\n{attachment}\n\n" + "MZ is how a program begins\n" * lines if spam else "")
        + "--b--\n"
    )
    route = f"TCP6 {client} ::1" if ":" in client else f"TCP4 {client} 127.0.0.1"
    with smtplib.SMTP(local_hostname="out.example.com") as smtp:
        smtp.sock = socket.create_connection(("127.0.0.1", 10025), 120)
        smtp.sock.sendall(f"PROXY {route} 4711 25\r\n".encode())
        assert smtp.getreply()[0] == 220
        smtp.sendmail(sender or author, f"{to}@example.org", text)
    bodies[subject] = text.partition("\n\n")[2].replace("\n", "\r\n").encode()
    return subject


def search(imap: imaplib.IMAP4, folder: str, subject: str) -> list[str]:
    assert imap.select(folder)[0] == "OK", folder
    return [uid.decode() for uid in imap.uid("SEARCH", "SUBJECT", f'"{subject}"')[1][0].split()]


def folders(imap: imaplib.IMAP4, subject: str) -> list[str]:
    return [folder for folder in ["INBOX", "Junk", "Archive", "Trash"] for _ in search(imap, folder, subject)]


def lands(imap: imaplib.IMAP4, folder: str, subject: str) -> str:
    """Returns the filter's reasons."""
    until(subject, lambda: folders(imap, subject))
    found = folders(imap, subject)
    text = imap.uid("FETCH", search(imap, found[0], subject)[0], "(BODY.PEEK[])")[1][0][1]
    assert found == [folder] and text.endswith(bodies[subject]), f"{found}\n{text[:2000].decode()}"
    return str(email.message_from_bytes(text)["X-Spam-Status"])


def move(subject: str, source: str, target: str) -> None:
    until(f"{subject} in {source}", lambda: search(marie, source, subject))
    assert marie.uid("MOVE", search(marie, source, subject)[0], target)[0] == "OK"


def block_lists() -> None:
    def reasons() -> str:
        return lands(marie, "Junk", send("ann@bank.example.com", LISTED))

    def until_route(is_direct: bool) -> None:
        shell("kill -HUP $(grep -lazx route /proc/[0-9]*/cmdline | cut -d/ -f3 | sort -n | head -1)")
        until("the route changes", lambda: ("spamhaus" in Path("/run/filter/route.conf").read_text()) == is_direct)

    entries = ["2.0.0.127.zen.spamhaus.org. 0 A 127.0.0.2", "2.113.0.203.zen.spamhaus.org. 0 A 127.0.0.4"]
    assert "DMARC_POLICY_REJECT" in reasons() and "SPAMHAUS" not in reasons()
    root = name_server(ROOT, [". NS ns.", f"ns. A {ROOT}", *entries])
    until_route(True)
    until("the list counts", lambda: "RBL_SPAMHAUS_XBL" in reasons())
    root.terminate()
    root.wait()
    assert "DMARC_POLICY_REJECT" in reasons()
    until_route(False)


def lists() -> None:
    for folder, author, client, spam in [
        ("INBOX", "Head@School.example.com", OWN_SERVER, True),
        ("INBOX", "ann@class.school.example.com", OWN_SERVER, True),
        ("Junk", "ann@preschool.example.com", OWN_SERVER, True),
        ("Junk", "head@school.example.com", STRANGER, False),
        ("INBOX", "head@school.example.com", FORWARDER, True),
        ("Junk", "bully+x@school.example.com", OWN_SERVER, False),
        ("Junk", "offers@shop.example.com", OWN_SERVER, False),
        ("Junk", "offers@shop.example.com", FORWARDER, False),
        ("INBOX", "kind@shop.example.com", OWN_SERVER, True),
        ("INBOX", "ann@bank.example.com", FORWARDER, False),
        ("INBOX", "ann@bank.example.com", "2001:db8:1::9", False),
        ("Junk", "ann@bank.example.com", "2001:db8:2::9", False),
        ("Junk", "ann@bank.example.com", FORWARDER, True),
    ]:
        lands(marie, folder, send(author, client, spam))
    for folder, client in [("INBOX", OLD_PROVIDER), ("Junk", STRANGER)]:
        lands(marie, folder, send("ann@bank.example.com", client, False, "marie+caf_=x@old.example.com"))
    lands(marie, "Junk", send("ann@bank.example.com", OWN_SERVER, more="From: head@school.example.com\n"))
    lands(marie, "INBOX", send("head@school.example.com", OWN_SERVER, False, more=DOUBTFUL))
    lands(marie, "INBOX", send("ann@bank.example.com", FORWARDER, False, more=DOUBTFUL))
    with suppress(smtplib.SMTPDataError):
        subject = send("bob@bank.example.com", OWN_SERVER, False, more=DOUBTFUL)
        raise AssertionError("not greylisted: " + lands(marie, "INBOX", subject))


def moves() -> None:
    ann = "ann@bank.example.com"
    move(send(ann, OWN_SERVER), "Junk", "Trash")
    move(first := send("Ann <Ann@bank.example.com>", OWN_SERVER), "Junk", "Archive")
    assert len(search(marie, ALLOWED, ann)) == 1 and marie.lsub('""', ALLOWED)[1] != [None]
    lands(marie, "INBOX", send(ann, OWN_SERVER))
    lands(marie, "INBOX", send(ann, FORWARDER))
    lands(paul, "Junk", send(ann, OWN_SERVER, to="paul"))
    forged = f"X-Spam: No\nX-Spam-Verified-Sender: {ann}\nx-spam-verified-sender : {ann}\n"
    lands(marie, "Junk", send(ann, STRANGER, more=forged))
    lands(marie, "Junk", send("eve@bank.example.com", OWN_SERVER, more=forged))
    lands(marie, "INBOX", send("eve@bank.example.com", OWN_SERVER, False, more="X-Spam: Yes\nX-Spam-Flag: YES\n"))
    move(first, "Archive", "Junk")
    assert not search(marie, ALLOWED, ann)
    marie.create("Archive.2026")
    move(send(ann, OWN_SERVER), "Junk", "Archive.2026")
    move(ann, ALLOWED, "Trash")
    lands(marie, "Junk", send(ann, OWN_SERVER))
    move(send("offers@shop.example.com", OWN_SERVER), "Junk", "INBOX")
    lands(marie, "Junk", send("offers@shop.example.com", OWN_SERVER))


def rules() -> None:
    shell("doveadm sieve put -u marie -a rules", RULES)
    spam = [(send(f"{name}@bank.example.com", STRANGER), "Junk") for name in ["kept", "rejected"]]
    spam += [(send("ann@bank.example.com", STRANGER, to=to), "Junk") for to in ["marie", "Marie+x", "contact"]]
    spam += [(send("filed@bank.example.com", STRANGER), "Archive"), (send("wanted@bank.example.com", STRANGER), "INBOX")]
    spam += [(send("large@bank.example.com", STRANGER, lines=200_000), "Junk")]
    for subject, folder in spam:
        lands(marie, folder, subject)
    lands(paul, "INBOX", send("good@bank.example.com", OWN_SERVER, False))
    until("only the good message is answered", lambda: ["good@" in line for line in shell("postqueue -j").split("\n")] == [True])
    shell("doveadm sieve put -u marie -a rules", 'redirect "paul@example.org"; discard;')
    lands(marie, "Junk", send("ann@bank.example.com", STRANGER))
    shell("doveadm sieve put -u marie -a rules", 'redirect "paul@example.org"; if false { discard; }')
    lands(marie, "Junk", send("ann@bank.example.com", STRANGER))
    assert not any(folders(paul, subject) for subject, _ in spam)


def expiry() -> None:
    def after(days: int) -> list[str]:
        shell(f"/usr/share/thermidor/features/expiry/advance {days * DAY}")
        return folders(marie, "imported")

    after(100)
    for folder in ["INBOX", "Junk", "Trash"]:
        marie.append(folder, "", '"01-Feb-2001 10:00:00 +0000"', b"Subject: imported\r\n\r\nOld.\r\n")
    assert after(1) == after(6) == ["INBOX", "Junk", "Trash"]
    move("imported", "Trash", "Archive")
    move("imported", "Archive", "Trash")
    assert after(1) == after(6) == ["INBOX", "Junk", "Trash"]
    assert after(1) == ["INBOX", "Junk"]
    shell("cd /srv/mail; cp -a expiry restored; rm -r expiry; mv restored expiry")
    assert after(1) == after(29) == ["INBOX", "Junk"]
    assert after(1) == ["INBOX"]


configure()
start_router()
subprocess.Popen(["entrypoint"])
until("Rspamd runs", Path("/run/filter/rspamd/started").exists)
until("IMAP answers", lambda: log_in("marie").logout())
until("SMTP answers", lambda: smtplib.SMTP("127.0.0.1", 25, "out.example.com", timeout=120).quit())
# What Sieve sends to other servers stays in the queue, where it can be counted.
shell("cd /run/thermidor/current; echo defer_transports = smtp >> main.cf; kill -HUP $(< /srv/mail/queue/pid/master.pid)")
marie, paul = log_in("marie"), log_in("paul")
for step in [block_lists, lists, moves, rules, expiry]:
    step()
