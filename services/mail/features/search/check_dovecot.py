"""Fails unless searches through the installed Dovecot are right, with our server and after its end.

The server relies on details of the Solr plugin that no version promises to keep. This runs as `vmail`, in a mailbox of its own.
"""

import imaplib
import os
import signal
import sys
from pathlib import Path
from tempfile import TemporaryDirectory

from mail_folder import BOXES
from solr_server import Server

CHECK_MAX_S = 120
MESSAGES = [
    "Subject: heron\r\nFrom: Zoé <zoe@shop.example>\r\n\r\nred wine (1+1): a/b*\r\n",
    "Subject: Café\r\nList-Id: birds\r\n\r\nwine, red heron, été\r\n",
    "Subject: egret\r\n\r\nbirds\r\n",
]
LITERAL = {
    'BODY "red wine"': "1",
    'BODY "(1+1): a/b*"': "1",
    'BODY "été"': "2",
    "BODY stork": "",
    "TEXT ero": "1 2",
    "NOT TEXT heron": "3",
    "BODY wine NOT SUBJECT heron": "2",
    "OR FROM shop.example BODY birds": "1 3",
    "OR (BODY wine BODY heron) SUBJECT egret": "2 3",
    "HEADER List-Id birds": "2",
    "BODY wine HEADER List-Id birds": "2",
}
# Only our server finds these.
FOLDED = {"BODY ete": "2", 'SUBJECT "égret"': "3", 'FROM "Zoë"': "1"}


def expect(imap: imaplib.IMAP4, answers: dict[str, str]) -> None:
    for query, uids in answers.items():
        if (answer := imap.uid("SEARCH", "CHARSET UTF-8", query)) != ("OK", [uids.encode()]):
            sys.exit(f"thermidor: the search for {query} should find [{uids}], but Dovecot answers {answer}")


def check(home: Path) -> None:
    login = f"dovecot:{os.urandom(16).hex()}"
    with Server(("127.0.0.1", 0), login.encode()) as server:
        if (serving := os.fork()) == 0:
            os.setpgid(0, 0)
            while True:
                server.handle_request()
    os.setpgid(serving, serving)
    try:
        versions = [line for line in Path("/usr/share/thermidor/dovecot.conf").read_text().splitlines() if "_version =" in line]
        settings = [
            *versions,
            f"base_dir = {home}\nlog_path = /dev/stderr\nstats_writer_socket_path =\nssl = no",
            f"mail_driver = maildir\nmail_path = {home}/Maildir",
            f"import_environment {{\nUSER = {home.name}\nHOME = {home}\n}}",
            f"!include {Path(__file__).with_name('dovecot.conf')}",
            f"fts_solr_url = http://{login}@127.0.0.1:{server.server_address[1]}/\n",
        ]
        (home / "dovecot.conf").write_text("\n".join(settings))
        imap = imaplib.IMAP4_stream(f"/usr/lib/dovecot/imap -c {home}/dovecot.conf")
        imap._mode_utf8()
        imap.select()
        for uid, message in enumerate(MESSAGES, 1):
            imap.xatom("APPEND", "INBOX", f"{{{len(message.encode())}+}}\r\n{message}")
            expect(imap, {f"UID {uid} BODY r": str(uid)})
        expect(imap, LITERAL | FOLDED)
    finally:
        os.killpg(serving, signal.SIGKILL)
        os.waitpid(serving, 0)
    # One search must do: Dovecot waits longer after each failed connection.
    imap.store("1", "+FLAGS", r"\Deleted")
    imap.expunge()
    expect(imap, {"BODY wine": "2"})
    imap.logout()


if __name__ == "__main__":
    signal.signal(signal.SIGALRM, lambda *_: sys.exit("thermidor: Dovecot does not answer a search"))
    signal.alarm(CHECK_MAX_S)
    with TemporaryDirectory(dir=BOXES) as scratch:
        check(Path(scratch))
