"""Serves Radicale at /dav/ to the home's web server. Arguments: the folder of its data, and the ingress' address.

Radicale's own server answers 401 when a password can't be checked, at which phones ask for a new one, and it takes a
body in chunks for an empty one.
"""

import base64
import io
import ipaddress
import os
import socket
import sys
import threading
from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from http import HTTPStatus
from pathlib import Path
from socketserver import ThreadingMixIn
from typing import Any, BinaryIO
from wsgiref.simple_server import WSGIServer

import radicale.config
import radicale.log
import radicale.server
from dovecot_login import account_of

Environ = dict[str, Any]
StartResponse = Callable[..., object]

PORT = 5232
PREFIX = "/dav"
PROBE_ACCOUNT = "thermidor-probe"
BODY_MAX = 20 << 20
REQUESTS_MAX = 64
# So that one client whose wrong passwords Dovecot delays leaves room for the others.
REQUESTS_OF_CLIENT_MAX = 16

# The method that makes each of an account's first collections, its name, and the request.
FIRST_COLLECTIONS = [
    (
        "MKCALENDAR",
        "calendar",
        '<c:mkcalendar xmlns="DAV:" xmlns:c="urn:ietf:params:xml:ns:caldav"><set><prop>'
        "<displayname>Calendar</displayname></prop></set></c:mkcalendar>",
    ),
    (
        "MKCOL",
        "contacts",
        '<mkcol xmlns="DAV:" xmlns:c="urn:ietf:params:xml:ns:carddav"><set><prop><displayname>Contacts</displayname>'
        "<resourcetype><collection/><c:addressbook/></resourcetype></prop></set></mkcol>",
    ),
]


class Refusal(Exception):
    def __init__(self, status: HTTPStatus) -> None:
        self.status = status


def read_body(environ: Environ) -> bytes:
    source: BinaryIO = environ["wsgi.input"]

    def read(size: int, room: int) -> bytes:
        if size > room:
            raise Refusal(HTTPStatus.REQUEST_ENTITY_TOO_LARGE)
        if size < 0 or len(data := source.read(size)) < size:
            raise Refusal(HTTPStatus.BAD_REQUEST)
        return data

    if environ.get("HTTP_TRANSFER_ENCODING") != "chunked":
        return read(int(environ.get("CONTENT_LENGTH") or 0), BODY_MAX)
    body = bytearray()
    while size := int(source.readline(100), 16):
        body += read(size, BODY_MAX - len(body))
        source.readline(2)
    source.readline(2)
    return bytes(body)


def with_body(body: bytes) -> Environ:
    return {"wsgi.input": io.BytesIO(body), "CONTENT_LENGTH": str(len(body))}


class Calendars:
    def __init__(self, folder: Path) -> None:
        configuration = radicale.config.load()
        settings = {
            "auth": {"type": "remote_user"},
            "rights": {"type": "owner_only"},
            "storage": {"filesystem_folder": str(folder)},
            "web": {"type": "none"},
        }
        configuration.update(settings, "Thermidor")
        self.radicale: Callable[[Environ, StartResponse], Iterable[bytes]] = radicale.Application(configuration)
        self.furnished = folder / "furnished"
        self.furnishing = threading.Lock()
        self.requests: Counter[str] = Counter()
        self.counting = threading.Lock()

    def __call__(self, environ: Environ, start_response: StartResponse) -> Iterable[bytes]:
        try:
            with self.place_for(client := str(ipaddress.ip_address(environ.get("HTTP_X_REAL_IP", "")))):
                return self.answer(environ, start_response, client)
        except Refusal as refusal:
            status = refusal.status
        except ValueError:
            status = HTTPStatus.BAD_REQUEST
        except OSError as error:
            print(f"calendars: {error}", file=sys.stderr)
            status = HTTPStatus.SERVICE_UNAVAILABLE
        headers = [("Content-Type", "text/plain")]
        if status == HTTPStatus.UNAUTHORIZED:
            headers.append(("WWW-Authenticate", 'Basic realm="Calendars and contacts", charset="UTF-8"'))
        if status == HTTPStatus.SERVICE_UNAVAILABLE:
            headers.append(("Retry-After", "10"))
        start_response(f"{status.value} {status.phrase}", headers)
        return [f"{status.phrase}\n".encode()]

    @contextmanager
    def place_for(self, client: str) -> Iterator[None]:
        with self.counting:
            if self.requests[client] >= REQUESTS_OF_CLIENT_MAX:
                raise Refusal(HTTPStatus.SERVICE_UNAVAILABLE)
            self.requests[client] += 1
        try:
            yield
        finally:
            with self.counting:
                self.requests -= Counter([client])

    def answer(self, environ: Environ, start_response: StartResponse, client: str) -> Iterable[bytes]:
        if not environ["PATH_INFO"].startswith(f"{PREFIX}/"):
            raise Refusal(HTTPStatus.NOT_FOUND)
        scheme, _, encoded = environ.pop("HTTP_AUTHORIZATION", "").partition(" ")
        login, _, password = base64.b64decode(encoded if scheme.lower() == "basic" else "").partition(b":")
        account = account_of(login, password, client)
        if account is None or account == PROBE_ACCOUNT:
            if login:
                print(f"calendars: wrong login from {client}", file=sys.stderr)
            raise Refusal(HTTPStatus.UNAUTHORIZED)
        self.furnish(account)
        # If Radicale sees a proxy, it removes the prefix once more: /david/ would become id/.
        environ = {name: value for name, value in environ.items() if not name.startswith("HTTP_X_")}
        # MOVE compares its destination with this port, unless Host names one.
        environ["SERVER_PORT"] = "443"
        environ.update(with_body(read_body(environ)))
        environ.update(REMOTE_USER=account, SCRIPT_NAME=PREFIX, PATH_INFO=environ["PATH_INFO"].removeprefix(PREFIX))
        return self.radicale(environ, start_response)

    def furnish(self, account: str) -> None:
        """Gives an account its first collections, once: those that it deletes stay deleted."""
        mark = self.furnished / account
        with self.furnishing:
            if mark.exists():
                return
            statuses: list[str] = []
            for method, name, body in FIRST_COLLECTIONS:
                request = {"REQUEST_METHOD": method, "PATH_INFO": f"/{account}/{name}/", "REMOTE_USER": account}
                environ: Environ = {**request, **with_body(body.encode()), "wsgi.errors": sys.stderr}
                self.radicale(environ, lambda status, _: statuses.append(status))
            # 405 and 409: it exists.
            if any(status[:3] not in ("201", "405", "409") for status in statuses):
                raise OSError(f"can't make the first collections of {account}: {statuses}")
            self.furnished.mkdir(exist_ok=True)
            with mark.open("w") as file:
                os.fsync(file.fileno())


class Handler(radicale.server.RequestHandler):  # type: ignore[misc]  # mypy can't see Radicale
    timeout = 60

    def finish(self) -> None:
        """Closing with a body unread would reset the connection, and the web server would lose the answer."""
        super().finish()
        try:
            self.connection.shutdown(socket.SHUT_WR)
            self.connection.settimeout(1)
            for _ in range(BODY_MAX >> 12):
                if not self.connection.recv(1 << 16):
                    break
        except OSError:
            pass  # The answer is sent, and the other side has gone or is silent.


class Server(ThreadingMixIn, WSGIServer):
    daemon_threads = True
    request_queue_size = 128

    def __init__(self, ingress: str) -> None:
        super().__init__(("0.0.0.0", PORT), Handler)
        self.ingress = ingress
        self.places = threading.Semaphore(REQUESTS_MAX)

    def server_bind(self) -> None:
        """Without the look-up of its own name, which waits for the DNS."""
        self.socket.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        self.socket.bind(self.server_address)
        self.server_name, self.server_port = "mail", PORT
        self.setup_environ()

    def verify_request(self, request: Any, client_address: Any) -> bool:
        """Only the ingress is believed when it names a client."""
        return bool(client_address[0] == self.ingress)

    def process_request(self, request: Any, client_address: Any) -> None:
        self.places.acquire()
        super().process_request(request, client_address)

    def process_request_thread(self, request: Any, client_address: Any) -> None:
        try:
            super().process_request_thread(request, client_address)
        finally:
            self.places.release()


def main() -> None:
    folder, ingress = sys.argv[1:]
    os.umask(0o077)
    radicale.log.setup()
    radicale.log.set_level("warning", backtrace_on_debug=False)
    server = Server(ingress)
    server.set_app(Calendars(Path(folder)))
    server.serve_forever(poll_interval=3600)


if __name__ == "__main__":
    main()
