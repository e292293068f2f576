"""Mail programs and other servers as they meet a home, on the client's machine."""

import email.message
import email.utils
import imaplib
import pathlib
import smtplib
import ssl
import subprocess
import sys
import time

import dkim

INTERNET = pathlib.Path("/run/internet")
ROOT = str(INTERNET / "root.crt")
DOMAIN = "example.org"
HOST = f"mail.{DOMAIN}"
# A person at the server that sends to the home.
STRANGER = "paul@post.example.com"
# More than Postfix waits before it tries a delivery again.
PATIENCE_S = 100
# Most steps go by address and take any certificate, so that they tell something when records or certificate are wrong.
ADDRESS = "203.0.113.10"
TLS = ssl.create_default_context()
TLS.check_hostname, TLS.verify_mode = False, ssl.CERT_NONE


def password(account):
    return f"lavande-et-thym-{account}"


def eventually(what, attempt, limit_s=PATIENCE_S):
    """Calls `attempt` until it returns something true, without an error."""
    end = time.monotonic() + limit_s
    while True:
        try:
            if found := attempt():
                return found
            error = None
        except (OSError, imaplib.IMAP4.error, AssertionError) as raised:
            error = raised
        if time.monotonic() > end:
            raise AssertionError(f"after {limit_s} s still waiting for {what}") from error
        time.sleep(0.2)


def run(*command):
    done = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True, errors="replace")
    assert done.returncode == 0, f"{command} ended with {done.returncode}:\n{done.stdout}{done.stderr}"
    return done.stdout


def look_up(name, kind):
    return run("kdig", "+short", name, kind).replace('" "', "").strip()


def letter(subject, sender, recipient):
    message = email.message.EmailMessage()
    message["From"], message["To"], message["Subject"] = sender, recipient, subject
    message["Date"] = email.utils.formatdate()
    message["Message-ID"] = email.utils.make_msgid(domain=sender.split("@")[1])
    message.set_content(f"Bonjour,\n\nla chaudière est réparée: {subject}.\n\nÀ dimanche\n", cte="quoted-printable")
    return message


def as_server(host=ADDRESS):
    smtp = smtplib.SMTP(host, 25, local_hostname="post.example.com", timeout=30)
    smtp.ehlo()
    return smtp


def as_person(account):
    smtp = smtplib.SMTP(ADDRESS, 587, local_hostname="laptop.example.org", timeout=30)
    smtp.starttls(context=TLS)
    smtp.login(f"{account}@{DOMAIN}", password(account))
    return smtp


def send_in(subject, recipient, host=ADDRESS):
    with as_server(host) as smtp:
        smtp.send_message(letter(subject, STRANGER, recipient))


def send_out(subject, recipient):
    with as_person("marie") as smtp:
        smtp.send_message(letter(subject, f"marie@{DOMAIN}", recipient))


def mailbox(account, secret=None):
    imap = imaplib.IMAP4_SSL(ADDRESS, ssl_context=TLS, timeout=30)
    imap.login(f"{account}@{DOMAIN}", secret or password(account))
    return imap


def ok(answer):
    assert answer[0] == "OK", answer
    return answer[1]


def fetch(account, subject, folder="INBOX"):
    """Each message with that subject: the line with its flags and date, and its bytes."""
    with mailbox(account) as imap:
        ok(imap.select(folder, readonly=True))
        numbers = ok(imap.search(None, "SUBJECT", f'"{subject}"'))[0].split()
        return [ok(imap.fetch(number, "(FLAGS INTERNALDATE BODY.PEEK[])"))[0] for number in numbers]


def arrived(account, subject, folder="INBOX"):
    """Waits for the only message with that subject."""
    found = eventually(f"`{subject}` in {folder} of {account}", lambda: fetch(account, subject, folder))
    assert len(found) == 1, f"`{subject}` is there {len(found)} times"
    return found[0]


def received_by(server, subject):
    messages = (path.read_bytes() for path in (INTERNET / "received" / server).glob("*"))
    return [message for message in messages if f"\nSubject: {subject}\r".encode() in message]


def signatures(message):
    """Whether dkimpy accepts each signature of a message, with the keys in the DNS."""
    signed = dkim.DKIM(message)
    count = sum(name.lower() == b"dkim-signature" for name, _ in signed.headers)

    def is_good(index):
        try:
            return signed.verify(index)
        except dkim.ValidationError:
            return False

    return [is_good(index) for index in range(count)]


def certificate():
    """Waits until the home's name has a certificate from the ACME server on each port."""
    trusting = ssl.create_default_context(cafile=ROOT)
    eventually("a trusted certificate on 993", lambda: imaplib.IMAP4_SSL(HOST, ssl_context=trusting, timeout=10).logout())
    eventually("it on 465", lambda: smtplib.SMTP_SSL(HOST, context=trusting, timeout=30).quit())
    for port in 25, 587:
        with smtplib.SMTP(HOST, port, timeout=30) as smtp:
            smtp.starttls(context=trusting)


def main(steps):
    """Runs the function that the first argument names, with the other arguments."""
    steps[sys.argv[1]](*sys.argv[2:])


if __name__ == "__main__":
    main(globals())
