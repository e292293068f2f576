"""What other people's programs do in the tests of mail: evening.py STEP [ARGUMENT]."""

import base64
import imaplib
import mailbox as formats
import plistlib
import re
import smtplib
import socket
import ssl
import subprocess
import tempfile
import time
from xml.etree import ElementTree

import programs
from programs import (
    ADDRESS,
    DOMAIN,
    HOST,
    ROOT,
    STRANGER,
    TLS,
    arrived,
    as_server,
    eventually,
    letter,
    look_up,
    mailbox,
    main,
    ok,
    password,
    received_by,
    run,
    send_in,
    send_out,
    signatures,
)

MARIE = f"marie@{DOMAIN}"
EVENT = (
    "BEGIN:VCALENDAR\r\nVERSION:2.0\r\nPRODID:lab\r\nBEGIN:VEVENT\r\nUID:sweep\r\nDTSTAMP:20240101T000000Z\r\n"
    "DTSTART:20240105T090000Z\r\nSUMMARY:Ramonage à 9 h\r\nEND:VEVENT\r\nEND:VCALENDAR\r\n"
)
EVENT_URL = f"https://{HOST}/dav/marie/calendar/sweep.ics"
CARD = (
    "BEGIN:VCARD\r\nVERSION:3.0\r\nUID:sweep\r\nFN:Léon Ramoneur\r\nN:Ramoneur;Léon;;;\r\n"
    "EMAIL:leon@post.example.com\r\nEND:VCARD\r\n"
)
BOOK = "/dav/marie/contacts/"
CARDDAV = "urn:ietf:params:xml:ns:carddav"
LOGIN = ["--user", f"{MARIE}:{password('marie')}"]


def records():
    wanted = [
        (HOST, "A", ADDRESS),
        (DOMAIN, "MX", f" {HOST}."),
        (DOMAIN, "TXT", "v=spf1 "),
        (f"_dmarc.{DOMAIN}", "TXT", "v=DMARC1;"),
        (f"_mta-sts.{DOMAIN}", "TXT", "v=STSv1;"),
        (f"_smtp._tls.{DOMAIN}", "TXT", "v=TLSRPTv1;"),
        (f"_imaps._tcp.{DOMAIN}", "SRV", f" 993 {HOST}."),
        (f"_submissions._tcp.{DOMAIN}", "SRV", f" 465 {HOST}."),
        *((f"{name}.{DOMAIN}", "A", ADDRESS) for name in ["autoconfig", "autodiscover", "mta-sts"]),
    ]

    def all_there():
        missing = [record for record in wanted if record[2] not in look_up(*record[:2])]
        assert not missing, f"missing: {missing}"
        return True

    eventually("the records", all_there)


def write_out():
    """The first certificate arrives about now. Its reload may end a session, and a mail program then tries again."""

    def send(subject, recipient):
        eventually(f"`{subject}` to be taken", lambda: send_out(subject, recipient) or True)

    for server in "post", "refusing", "greylisting", "slow", "full":
        send(f"to {server}", f"paul@{server}.example.com")
    send("to nobody", "nobody@post.example.com")


def sent_to(server, subject):
    """Waits for the only copy of a message there; dkimpy must accept its one signature."""
    found = eventually(f"`{subject}` at {server}", lambda: received_by(server, subject))
    assert len(found) == 1, f"`{subject}` came {len(found)} times"
    eventually(f"one good signature on {found[0]}", lambda: signatures(found[0]) == [True], 20)
    return found[0]


def signed():
    assert signatures(sent_to("post", "to post").replace(b"Bonjour", b"Bonsoir")) == [False]


def relayed():
    sent_to("relay", "to refusing")


def patient():
    for server in "greylisting", "slow":
        sent_to(server, f"to {server}")
    assert b"nobody@post.example.com" in arrived("marie", "Undelivered Mail")[1]
    for subject in "to post", "to greylisting", "to slow", "to full", "to nobody":
        assert not received_by("relay", subject), f"`{subject}` went by the relay"


def swaks():
    stranger = ["--port", "25", "--from", STRANGER]
    person = ["--from", MARIE, "--auth", "PLAIN", "--auth-user", MARIE, "--auth-password", password("marie")]
    outside = ["--to", STRANGER]
    # Its arguments, its exit code for the stage that is refused, and the refusal.
    cases = [
        ([*stranger, "--to", MARIE], 0, ""),
        ([*stranger, "--to", MARIE, "--tls"], 0, ""),
        ([*person, *outside, "--port", "587", "--tls"], 0, ""),
        ([*person, *outside, "--port", "465", "--tls-on-connect"], 0, ""),
        ([*stranger, "--to", f"nobody@{DOMAIN}"], 24, "550 5.1.1"),
        ([*stranger, *outside], 24, "554 5.7.1"),
        ([*person, *outside, "--port", "25", "--tls"], 28, ""),
        ([*person, *outside, "--port", "587"], 28, ""),
        (["--from", MARIE, *outside, "--port", "587"], 23, "530 5.7.0"),
        (["--from", MARIE, *outside, "--port", "587", "--tls"], 24, "554 5.7.1"),
        (["--from", MARIE, *outside, "--port", "465", "--tls-on-connect"], 24, "554 5.7.1"),
        ([*person, *outside, "--port", "587", "--tls", "--from", f"paul@{DOMAIN}"], 24, "553 5.7.1"),
        ([*person, *outside, "--port", "587", "--tls", "--h-From:", f"paul@{DOMAIN}"], 26, "554 5.7.1"),
        ([*person, *outside, "--port", "465", "--tls-on-connect", "--auth-password", "wrong"], 28, "535 5.7.8"),
    ]
    wrong = []
    for arguments, code, refusal in cases:
        command = ["swaks", "--server", ADDRESS, "--ehlo", "post.example.com", "--silent=2", *arguments]
        done = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True)
        if done.returncode != code or refusal not in done.stdout:
            wrong.append(f"{' '.join(arguments)}: {done.returncode}, not {code} {refusal}\n{done.stdout}{done.stderr}")
    assert not wrong, "\n".join(wrong)


def incoming():
    send_in("by detail", f"marie+bills@{DOMAIN}")
    send_in("by alias", f"contact@{DOMAIN}")
    with as_server() as smtp:
        smtp.send_message(letter("forged", "service@bank.example.com", MARIE))
    message = arrived("marie", "by detail")[1]
    assert b"spf=pass" in message and b"dmarc=pass" in message and b"[203.0.113.20]" in message, message
    arrived("paul", "by alias")
    arrived("marie", "forged", "Junk")


def curl(url, *more):
    return run("curl", "-sSfL", "--noproxy", "*", "--max-time", "30", "--cacert", ROOT, url, *more)


def page(url, *more):
    return eventually(url, lambda: curl(url, *more))


def autoconfig():
    """Logs in with what Thunderbird is told."""
    told = ElementTree.fromstring(page(f"https://autoconfig.{DOMAIN}/mail/config-v1.1.xml?emailaddress={MARIE}"))
    trusting = ssl.create_default_context(cafile=ROOT)
    for tag, program in ("incomingServer", imaplib.IMAP4_SSL), ("outgoingServer", smtplib.SMTP_SSL):
        server = told.find(f"emailProvider/{tag}")
        tls = {"ssl_context" if program is imaplib.IMAP4_SSL else "context": trusting}
        with program(server.findtext("hostname"), int(server.findtext("port")), timeout=30, **tls) as session:
            session.login(server.findtext("username").replace("%EMAILADDRESS%", MARIE), password("marie"))
    request = f"<Autodiscover><Request><EMailAddress>{MARIE}</EMailAddress></Request></Autodiscover>"
    outlook = page(f"https://autodiscover.{DOMAIN}/autodiscover/autodiscover.xml", "--data", request)
    assert HOST in [server.text for server in ElementTree.fromstring(outlook).findall(".//{*}Server")], outlook
    apple = plistlib.loads(page(f"https://{HOST}/mail.mobileconfig?address={MARIE}").encode())
    assert any(part.get("EmailAddress") == MARIE for part in apple["PayloadContent"]), apple
    assert f"mx: {HOST}" in page(f"https://mta-sts.{DOMAIN}/.well-known/mta-sts.txt")


def password_page():
    """A new password ends the sessions and the app passwords, and the account is told of both forms."""
    assert 'action="/password"' in page(f"https://{HOST}/")

    def post(path, fields):
        form = f"account=paul@{DOMAIN}&password={password('paul')}&{fields}"
        return curl(f"https://{HOST}/{path}", "--header", f"Origin: https://{HOST}", "--data", form)

    def is_refused(attempt):
        try:
            attempt()
        except (imaplib.IMAP4.error, OSError):
            return True
        return False

    drawn = re.search("<code>(.+?)</code>", post("app-password", "label=phone"))[1]
    assert b"made the app password `phone`" in arrived("paul", "Your password was used")[1]
    phone = eventually("the app password", lambda: mailbox("paul", drawn))
    new = "romarin-et-sauge-9"
    post("password", f"new={new}&again={new}")
    eventually("the end of the phone's session", lambda: is_refused(phone.noop))
    with eventually("the new password", lambda: mailbox("paul", new)) as imap:
        eventually("the notice", lambda: imap.select() and ok(imap.search(None, "BODY", '"changed the password"'))[0])
    for old in drawn, password("paul"):
        assert is_refused(lambda: mailbox("paul", old)), f"{old} still opens the mailbox"
    # A login ends the penalty for those, which would come close to how long Postfix waits for Dovecot.
    mailbox("paul", new).logout()


def sieve():
    """A script that a program has stored by ManageSieve sorts the next message."""

    def ask(connection, line=None):
        if line:
            connection.sendall(line.encode() + b"\r\n")
        with connection.makefile("rb", 0) as lines:
            answer = next(said for said in lines if said.startswith((b"OK", b"NO", b"BYE")))
        assert answer.startswith(b"OK"), (line, answer)

    login = base64.b64encode(f"\0{MARIE}\0{password('marie')}".encode()).decode()
    script = 'require "fileinto"; if header :is "subject" "rehearsal" { fileinto "Choir"; }'
    with socket.create_connection((ADDRESS, 4190), 30) as plain:
        ask(plain)
        ask(plain, "STARTTLS")
        with TLS.wrap_socket(plain) as secured:
            ask(secured)
            ask(secured, f'AUTHENTICATE "PLAIN" "{login}"')
            ask(secured, f'PUTSCRIPT "own" {{{len(script)}+}}\r\n{script}')
            ask(secured, 'SETACTIVE "own"')
    send_in("rehearsal", MARIE)
    arrived("marie", "rehearsal", "Choir")


def calendar():
    assert "/dav/marie/" in page(f"https://{HOST}/.well-known/caldav", *LOGIN, "--request", "PROPFIND")
    curl(EVENT_URL, *LOGIN, "--request", "PUT", "--header", "Content-Type: text/calendar", "--data-binary", EVENT)
    event_is_there()


def event_is_there():
    assert "Ramonage à 9 h" in page(EVENT_URL, *LOGIN)


def contacts():
    """A program finds the address book, and stores a card in it."""
    found = page(f"https://{HOST}/.well-known/carddav", *LOGIN, "--request", "PROPFIND")
    assert "/dav/marie/" in found, found
    listed = curl(f"https://{HOST}/dav/marie/", *LOGIN, "--request", "PROPFIND", "--header", "Depth: 1")
    kind = f".//{{DAV:}}resourcetype/{{{CARDDAV}}}addressbook"
    books = [one.findtext("{DAV:}href") for one in ElementTree.fromstring(listed) if one.find(kind) is not None]
    assert books == [BOOK], listed
    put = ["--request", "PUT", "--header", "Content-Type: text/vcard", "--data-binary", CARD]
    curl(f"https://{HOST}{BOOK}sweep.vcf", *LOGIN, *put)
    card_is_there()


def card_is_there():
    query = f'<addressbook-query xmlns="{CARDDAV}"><prop xmlns="DAV:"><address-data xmlns="{CARDDAV}"/></prop></addressbook-query>'
    answer = page(f"https://{HOST}{BOOK}", *LOGIN, "--request", "REPORT", "--header", "Depth: 1", "--data-binary", query)
    cards = ElementTree.fromstring(answer).iter(f"{{{CARDDAV}}}address-data")
    assert [sorted(card.text.splitlines()) for card in cards] == [sorted(CARD.splitlines())], answer


def scanned(shown):
    """What ZBar reads in a picture of a terminal's blocks, light on a dark ground."""
    lines = re.findall("^[ ▀▄█]{21,}$", shown, re.MULTILINE)
    assert lines, f"there is no code in:\n{shown}"
    scale = 4
    rows = [bytes(255 * (block in lit) for block in line for _ in range(scale)) for line in lines for lit in ("▀█", "▄█")]
    with tempfile.NamedTemporaryFile(suffix=".pgm", buffering=0) as picture:
        picture.write(b"P5 %d %d 255\n" % (len(rows[0]), len(rows) * scale) + b"".join(row * scale for row in rows))
        return run("zbarimg", "--quiet", "--raw", "--nodbus", picture.name).strip()


def qr_code(shown):
    """The code of `mail profile` leads a phone to the page with the account's address."""
    url = scanned(shown)
    assert url == f"https://{HOST}/?address={MARIE}", url
    opened = page(url)
    assert f'value="{MARIE}"' in opened, opened


def old_letter(subject):
    message = letter(subject, STRANGER, MARIE)
    message.replace_header("Date", "Tue, 04 Mar 2003 10:00:00 +0000")
    message.replace_header("Message-ID", f"<{subject.replace(' ', '.')}@post.example.com>")
    return message.as_bytes(policy=message.policy.clone(linesep="\r\n"))


# Each message's subject and flag, its folder at the old provider, and that at home.
OLD = [
    ("old unread", "", "INBOX", "INBOX"),
    ("old answered", "\\Answered", "INBOX", "INBOX"),
    ("old sent", "\\Seen", '"INBOX.Sent Items"', "Sent"),
    ("old summer", "\\Flagged", "INBOX.Photos.&AMk-t&AOk-", "Photos/&AMk-t&AOk-"),
]


def old_mailbox():
    imap = imaplib.IMAP4_SSL("203.0.113.30", ssl_context=TLS, timeout=30)
    imap.login("marie", "the-old-password")
    return imap


def send_to_old_provider(subject):
    with old_mailbox() as imap:
        ok(imap.append("INBOX", None, None, old_letter(subject)))


def fill_old_provider():
    with old_mailbox() as imap:
        for subject, flag, folder, _ in OLD:
            imap.create(folder)
            ok(imap.append(folder, f"({flag})", '"04-Mar-2003 10:00:00 +0000"', old_letter(subject)))


def imported():
    for subject, flag, _, folder in OLD:
        about, message = arrived("marie", subject, folder)
        flags = set(imaplib.ParseFlags(about)) - {b"\\Recent"}
        assert flags == set(flag.encode().split()) and b"04-Mar-2003 10:00:00" in about, about
        assert message == old_letter(subject), message


def write_mbox(path):
    box = formats.mbox(path)
    for number in range(3):
        box.add(old_letter(f"kept {number}").replace(b"\r\n", b"\n"))
    box.close()


def mbox_imported(folder):
    for number in range(3):
        assert arrived("marie", f"kept {number}", folder)[1] == old_letter(f"kept {number}")


def send(subject):
    eventually("a message to be taken", lambda: send_in(subject, MARIE) or True)


def is_there(subject):
    arrived("marie", subject)


def signs(subject):
    eventually("a message to be taken", lambda: send_out(subject, STRANGER) or True)
    sent_to("post", subject)


def signs_with(key):
    """The container takes a new key within seconds."""

    def attempt():
        subject = f"signed at {time.monotonic_ns()}"
        send_out(subject, STRANGER)
        message = sent_to("post", subject)
        assert f"s={key}-rsa".encode() in message, message
        return True

    eventually(f"a signature by {key}", attempt, 30)


def shown_certificate():
    """Prints the serial number and the public key of the trusted certificate on port 993."""
    with imaplib.IMAP4_SSL(HOST, ssl_context=ssl.create_default_context(cafile=ROOT), timeout=10) as imap:
        shown = imap.sock.getpeercert(binary_form=True)
    subprocess.run(["openssl", "x509", "-inform", "DER", "-noout", "-serial", "-pubkey"], input=shown, check=True)


def exchangers():
    records = sorted((int(line.split()[0]), line.split()[1]) for line in look_up(DOMAIN, "MX").splitlines())
    return [host.rstrip(".") for _, host in records]


def answer_for(host, recipient):
    with as_server(host) as smtp:
        smtp.mail(STRANGER)
        return smtp.rcpt(recipient)[0]


def friend_is_ready():
    """It takes mail for known recipients only."""
    friend = "mail.example.net"
    eventually("the friend's MX record", lambda: exchangers() == [HOST, friend], 100)
    eventually("the friend to take mail", lambda: answer_for(friend, MARIE) == 250, 130)
    assert answer_for(friend, f"nobody@{DOMAIN}") == 450


def send_by_mx(subject):
    home, friend = exchangers()
    try:
        as_server(home)
    except OSError:
        return send_in(subject, MARIE, friend)
    raise AssertionError("the home answers")


main(vars(programs) | globals())
