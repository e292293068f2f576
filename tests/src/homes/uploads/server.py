"""Keeps what clients send, and never calls fsync. A path is /STORE/NAME, and its store says how it is kept.

PUT /files/NAME     written under a temporary name, closed and renamed; /album/NAME is the same in another folder
PUT /mapped/NAME    written through mmap
PUT /rows/NAME      a row in SQLite, whose commits skip fsync
MOVE /files/NAME    renames it to NAME.moved
DELETE /files/NAME  removes it
POST /              writes nothing
GET /STORE/NAME     returns it, or nothing
GET /logged/BYTES   returns so many bytes, and appends to a log all the while
"""

import mmap
import sqlite3
import threading
from http.server import BaseHTTPRequestHandler
from pathlib import Path
from socketserver import ThreadingTCPServer

DATA = Path("/data")
LOGGED_PIECE = bytes(64 << 10)

for folder in ("files", "mapped"):
    (DATA / folder).mkdir(exist_ok=True)
database = sqlite3.connect(DATA / "rows.sqlite3", isolation_level=None, check_same_thread=False)
database.executescript(
    "PRAGMA journal_mode = WAL; PRAGMA synchronous = NORMAL; CREATE TABLE IF NOT EXISTS rows (path PRIMARY KEY, body)"
)
database_lock = threading.Lock()


class Handler(BaseHTTPRequestHandler):
    # A small answer leaves in one piece.
    wbufsize = -1

    def file(self, suffix: str = "") -> Path:
        return DATA / (self.path.lstrip("/") + suffix)

    def begin_answer(self, length: int) -> None:
        self.send_response_only(200)
        self.send_header("Content-Length", str(length))
        self.end_headers()

    def answer(self, body: bytes = b"done") -> None:
        self.begin_answer(len(body))
        self.wfile.write(body)

    def do_PUT(self) -> None:
        length = int(self.headers["Content-Length"])
        body = self.rfile.read(length)
        if len(body) < length:
            return

        if self.path.startswith("/rows/"):
            with database_lock:
                database.execute("REPLACE INTO rows VALUES (?, ?)", (self.path, body))
        elif self.path.startswith("/mapped/"):
            with self.file().open("w+b") as file:
                file.truncate(length)
                with mmap.mmap(file.fileno(), length) as mapped:
                    mapped[:] = body
        else:
            self.file(".part").write_bytes(body)
            self.file(".part").rename(self.file())
        self.answer()

    def do_MOVE(self) -> None:
        self.file().rename(self.file(".moved"))
        self.answer()

    def do_DELETE(self) -> None:
        self.file().unlink()
        self.answer()

    def do_POST(self) -> None:
        self.answer()

    def do_GET(self) -> None:
        if self.path.startswith("/rows/"):
            with database_lock:
                row = database.execute("SELECT body FROM rows WHERE path = ?", (self.path,)).fetchone()
            self.answer(row[0] if row else b"")
        elif self.path.startswith("/logged/"):
            self.send_beside_log(int(self.file().name) // len(LOGGED_PIECE))
        else:
            self.answer(self.file().read_bytes() if self.file().is_file() else b"")

    def send_beside_log(self, pieces: int) -> None:
        self.begin_answer(pieces * len(LOGGED_PIECE))
        with (DATA / "log").open("ab", buffering=0) as log:
            for _ in range(pieces):
                log.write(b"another piece of the download is on its way\n")
                self.wfile.write(LOGGED_PIECE)


class Server(ThreadingTCPServer):
    allow_reuse_address = True
    daemon_threads = True
    request_queue_size = 128


Server(("", 8000), Handler).serve_forever()
