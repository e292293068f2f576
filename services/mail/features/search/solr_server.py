"""Answers the queries of Dovecot's Solr plugin, and starts the indexer. After a refusal Dovecot reads the messages.

Each connection and each round of the indexer has a process of its own, so their memory is given back.
"""

import binascii
import os
import re
import signal
import socketserver
import sys
import time
from contextlib import suppress
from urllib.parse import parse_qsl

from folding import bare_addresses, folded, unquoted
from indexer import WORK, Round, limit_memory, spare_margins
from lookup import Query, Term, search
from mail_folder import BOXES, INDEX, Unanswerable, entries, folders
from message_text import ADDRESS_FIELDS, FIELDS, libc

ADDRESS = ("127.0.0.1", 20350)
WANTED = f"{WORK}/wanted"
TICK_S, FIRST_ROUND_S, ROUND_S = 10, 60, 600
# Dovecot gives a query up after 10 s of silence, and an idle connection after 5 s.
KEEP_ALIVE_S, REQUEST_MAX_S = 1, 240
LINE_MAX, HEADERS_MAX = 1 << 20, 30
# Told as the last indexed UID, so that Dovecot never waits for its own indexer. It reports expunges up to this UID
# plus 100, which is 0 in 32 bits: so it never waits for those either.
LAST_UID = 2**32 - 100
PR_SET_PDEATHSIG = 1

VALUE = r'(?:\\.|[^\\ ()"~])++'
TERM = re.compile(rf"(-?)(?:\(hdr:{VALUE}~? OR body:({VALUE})~?\)|({'|'.join(FIELDS)}):({VALUE})~?)( AND | OR |\Z)")
LAST_UID_QUERY = re.compile(rf"box:\w+ AND user:{VALUE}")
PARAMETERS = {"wt", "fl", "rows", "sort", "q", "fq"}
SCOPE = re.compile(rf"\+box:(\w+) \+user:({VALUE})")


def unescaped(value: str) -> str:
    return re.sub(r"\\(.)", r"\1", value)


def parse(text: str) -> Query:
    terms, operators, at = [], set(), 0
    while at < len(text):
        term = TERM.match(text, at)
        if not term:
            raise Unanswerable("the index can't answer such a search")
        # A quoted passage may have been pasted.
        first, line_break, rest = unescaped(term[2] or term[4]).partition("\n")
        value = folded((unquoted(first) if first.lstrip(">").startswith(" ") else first) + line_break + unquoted(rest))
        if term[3] in ADDRESS_FIELDS:
            value = bare_addresses(value)
        if not value.strip(b"> "):
            raise Unanswerable("the index leaves these characters out")
        if term[3] == "hdr":
            # Dovecot checks these matches, and may unfold the header in another way.
            value = max(value.split(), key=len)
        terms.append(Term((term[3],) if term[3] else ("body", "hdr"), value, bool(term[1])))
        operators.add(term[5])
        at = term.end()
    if "" not in operators or {" AND ", " OR "} <= operators:
        raise Unanswerable("the query has an unknown form")
    return Query(terms, " OR " not in operators)


def ask_for_index() -> None:
    open(WANTED, "w").close()


class Connection(socketserver.StreamRequestHandler):
    disable_nagle_algorithm = True
    was_definite = False
    silent_since = 0.0
    server: "Server"

    def keep_alive(self) -> None:
        if time.monotonic() > self.silent_since + KEEP_ALIVE_S:
            self.wfile.write(b"HTTP/1.1 102 Processing\r\n\r\n")
            self.silent_since = time.monotonic()

    def select(self, parameters: list[tuple[str, str]]) -> list[int]:
        asked, self.silent_since = dict(parameters), time.monotonic()
        if "fq" not in asked and LAST_UID_QUERY.fullmatch(asked.get("q", "")):
            return [LAST_UID]
        # Another version of Dovecot may ask in another way, and a guess could hide messages.
        if set(asked) != PARAMETERS or len(asked) != len(parameters) or not asked["rows"].isdecimal():
            raise Unanswerable("the query has an unknown form")
        query = parse(asked["q"].removeprefix("{!lucene q.op=AND}"))
        # For `BODY a HEADER List-Id b` Dovecot sends two queries, and would return every match of the first one.
        follows_definite, self.was_definite = self.was_definite, query.terms[0].fields != ("hdr",)
        if follows_definite and not self.was_definite:
            raise Unanswerable("the index can't combine this header with other terms")
        scope = SCOPE.fullmatch(asked["fq"])
        if not scope or (account := unescaped(scope[2])) not in entries(BOXES):
            raise Unanswerable("the account is unknown")
        found = [folder for folder in folders(account) if folder.guid == scope[1]]
        if len(found) != 1:
            raise Unanswerable("the folder can't be identified")
        # `rows` is the folder's next UID, but 100,000 at most. Dovecot accepts more rows than it has asked for.
        return search(found[0], query, int(asked["rows"]), ask_for_index, self.keep_alive)

    def answer(self, status: str, body: str = "") -> None:
        self.wfile.write(f"HTTP/1.1 {status}\r\nContent-Length: {len(body)}\r\n\r\n{body}".encode())

    def is_dovecot(self) -> bool:
        """Reads a request's headers. A set compares by a keyed hash, so the time says nothing about the password."""
        headers = set()
        for _ in range(HEADERS_MAX):
            if not (line := self.rfile.readline(1024).strip()):
                break
            headers.add(line)
        return b"Authorization: Basic " + binascii.b2a_base64(self.server.login, newline=False) in headers

    def handle(self) -> None:
        self.server.begin_child()
        signal.alarm(REQUEST_MAX_S)
        with suppress(ConnectionError):
            while request := re.fullmatch(rb"GET /select\?(\S+) HTTP/1.1\r\n", self.rfile.readline(LINE_MAX)):
                signal.alarm(REQUEST_MAX_S)
                if not self.is_dovecot():
                    return self.answer("403 Forbidden")
                try:
                    uids = self.select(parse_qsl(request[1].decode()))
                except Unanswerable as why:
                    self.answer(f"409 Searching without the index: {why}")
                except MemoryError:
                    self.answer("409 Searching without the index: out of memory")
                except OSError as error:
                    self.answer(f"409 Searching without the index: {error.strerror}")
                else:
                    rows = "".join([f'<doc><i name="uid">{uid}</i></doc>' for uid in uids])
                    self.answer("200 OK", f"<response><result>{rows}</result></response>")


class Server(socketserver.ForkingTCPServer):
    allow_reuse_address = True
    request_queue_size = max_children = 100
    indexer = 0
    round_at = time.monotonic() + FIRST_ROUND_S
    checked_at = time.monotonic()

    def __init__(self, address: tuple[str, int], login: bytes) -> None:
        super().__init__(address, Connection)
        self.login = login

    def begin_child(self) -> None:
        self.socket.close()
        libc.prctl(PR_SET_PDEATHSIG, signal.SIGKILL)
        limit_memory()
        # If memory runs out, the kernel ends this process and not one that handles mail.
        with open("/proc/self/oom_score_adj", "w") as file:
            file.write("1000")

    def is_indexing(self) -> bool:
        with suppress(ChildProcessError):
            if self.indexer and os.waitpid(self.indexer, os.WNOHANG)[0] == 0:
                return True
        self.indexer = 0
        return False

    def service_actions(self) -> None:
        super().service_actions()
        if time.monotonic() < self.checked_at + TICK_S or self.is_indexing():
            return
        self.checked_at, is_urgent = time.monotonic(), os.path.exists(WANTED)
        if is_urgent:
            os.unlink(WANTED)
        elif self.checked_at < self.round_at and not (entries(INDEX) and spare_margins() < 1):
            return
        self.round_at, self.indexer = self.checked_at + ROUND_S, os.fork()
        if self.indexer == 0:
            self.begin_child()
            # The priority on the disk follows from this.
            os.sched_setscheduler(0, os.SCHED_IDLE, os.sched_param(0))
            Round(is_urgent).run()
            sys.exit()


if __name__ == "__main__":
    with open("/run/search/login", "rb") as login_file:
        server = Server(ADDRESS, login_file.read())
    server.serve_forever(TICK_S)
