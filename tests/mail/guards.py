"""A sender that runs into its limit, one that delivers by MTA-STS, and a reader that idles. See programs.py."""

import contextlib
import smtplib
import ssl

from programs import DOMAIN, ROOT, STRANGER, arrived, as_person, eventually, letter, look_up, mailbox, main, run

POLICY = f"https://mta-sts.{DOMAIN}/.well-known/mta-sts.txt"


def policy() -> list[str]:
    return run("curl", "-sSf", "--noproxy", "*", "--max-time", "30", "--cacert", ROOT, POLICY).splitlines()


def send_to_two(code: str) -> None:
    """Sends one message to two recipients; its end must get this answer."""
    with eventually("a login", lambda: as_person("marie")) as smtp:
        try:
            smtp.send_message(letter("offer", f"marie@{DOMAIN}", f"{STRANGER}, ann@post.example.com"))
            answer = 250
        except smtplib.SMTPDataError as refusal:
            answer = refusal.smtp_code
    assert answer == int(code), answer


def idle_until_reset() -> None:
    """Waits in IMAP IDLE, and sends nothing by which it could notice that the server is gone."""
    imap = eventually("a login", lambda: mailbox("marie"))
    imap.select()
    imap.send(b"a IDLE\r\n")
    assert imap.readline().startswith(b"+")
    print("idling", flush=True)
    imap.sock.settimeout(None)
    with contextlib.suppress(ConnectionResetError):
        while imap.readline():
            pass


def deliver_by_policy(host: str) -> None:
    """Delivers as a sender that enforces the domain's policy does. The domain's MX record must have this host."""
    assert look_up(DOMAIN, "MX") == f"10 {host}.", look_up(DOMAIN, "MX")
    assert f"mx: {host}" in policy(), policy()
    with smtplib.SMTP(host, 25, local_hostname="post.example.com", timeout=30) as smtp:
        smtp.starttls(context=ssl.create_default_context(cafile=ROOT))
        smtp.send_message(letter(f"by way of {host}", STRANGER, f"marie@{DOMAIN}"))
    arrived("marie", f"by way of {host}")


def has_new_name(host: str) -> None:
    """Waits until the policy has this name, and the server a trusted certificate for it."""
    eventually(f"{host} in the policy", lambda: f"mx: {host}" in policy(), 110)
    trusting = ssl.create_default_context(cafile=ROOT)
    eventually(f"a certificate for {host}", lambda: smtplib.SMTP_SSL(host, context=trusting, timeout=30).quit(), 110)


main(globals())
