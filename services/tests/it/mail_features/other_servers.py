"""Other domains, in a container of their own: a resolver, a web server with MTA-STS policies, and a mail server.

They share the folder /shared with the test. They write `certs`, `resolv.conf` and `delivered` there, and the file
`resolver` says how the resolver behaves.
"""

import hashlib
import http.server
import socket
import socketserver
import ssl
import subprocess
import sys
import threading
from pathlib import Path

import dns.flags
import dns.message
import dns.rcode
import dns.rdatatype
import dns.rrset

SHARED = Path("/shared")
ADDRESS = sys.argv[1] if len(sys.argv) > 1 else socket.gethostbyname(socket.gethostname())

# The certificate is valid for the first, and not for the second. For the third, a self-signed one is shown.
RIGHT, WRONG, SELF_SIGNED = "mx.right.test", "mx.wrong.test", "mx.self.test"
# By domain: its MX host, and the mode and the mx line of its policy. Names with `dane` are in signed zones.
DOMAINS = {
    "plain.test": (WRONG, None, None),
    "sts-right.test": (RIGHT, "enforce", RIGHT),
    "sts-wildcard.test": (RIGHT, "enforce", "*.right.test"),
    "sts-wrong.test": (WRONG, "enforce", WRONG),
    "sts-self-signed.test": (SELF_SIGNED, "enforce", SELF_SIGNED),
    "sts-other-mx.test": (WRONG, "enforce", RIGHT),
    "sts-testing.test": (WRONG, "testing", WRONG),
    "sts-invalid.test": (WRONG, "enforce", "not a host"),
    "dane-right.test": ("mx.dane-right.test", None, None),
    "dane-wrong.test": ("mx.dane-wrong.test", None, None),
    "dane-wrong-sts-right.test": ("mx.dane-wrong.test", "enforce", "mx.dane-wrong.test"),
}


def certificate(name: str, *options: str) -> None:
    key = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-noenc", "-keyout", f"/tmp/{name}.key"]
    subprocess.run(["openssl", "req", "-quiet", "-x509", *key, "-subj", f"/CN={name}", "-out", f"/tmp/{name}.pem", *options], check=True)


def server_context(name: str) -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(f"/tmp/{name}.pem", f"/tmp/{name}.key")
    return context


def choose_certificate(connection: ssl.SSLSocket, name: str | None, _context: object) -> None:
    if name == SELF_SIGNED:
        connection.context = server_context(SELF_SIGNED)


def records(name: str, kind: str, behaviour: str) -> list[str]:
    if kind == "A":
        return [ADDRESS]
    if kind == "MX" and name in DOMAINS:
        return [f"10 {DOMAINS[name][0]}."]
    if kind == "TXT" and DOMAINS.get(name.removeprefix("_mta-sts."), ("", None))[1] and behaviour != "hides-policies":
        return ['"v=STSv1; id=1"']
    if kind == "TLSA" and "dane" in name:
        served = ssl.PEM_cert_to_DER_cert(Path("/tmp/server.pem").read_text())
        return ["3 0 1 " + hashlib.sha256(served if "right" in name else b"another").hexdigest()]
    return []


class Resolver(socketserver.BaseRequestHandler):
    def handle(self) -> None:
        query, behaviour = dns.message.from_wire(self.request[0]), (SHARED / "resolver").read_text().strip()
        question, response = query.question[0], dns.message.make_response(query, recursion_available=True)
        name, kind = question.name.to_text(omit_final_dot=True), dns.rdatatype.to_text(question.rdtype)

        if query.edns >= 0 and behaviour == "rejects-edns":
            response.use_edns(False)
            response.set_rcode(dns.rcode.FORMERR)
        elif found := records(name, kind, behaviour):
            response.answer.append(dns.rrset.from_text_list(question.name, 0, "IN", kind, found))
        if behaviour == "validates" and query.ednsflags & dns.flags.DO and ("dane" in name or name in ("@", ".")):
            response.flags |= dns.flags.AD
        self.request[1].sendto(response.to_wire(), self.client_address)


class Policies(http.server.BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        _, mode, mx = DOMAINS[self.headers["Host"].removeprefix("mta-sts.")]
        self.send_response(200 if self.path == "/.well-known/mta-sts.txt" else 404)
        self.send_header("Content-Type", "text/plain; charset=utf-8")
        self.end_headers()
        self.wfile.write(f"version: STSv1\r\nmode: {mode}\r\nmx: {mx}\r\nmax_age: 86400\r\n".encode())


class Mail(socketserver.BaseRequestHandler):
    def handle(self) -> None:
        connection, recipient = self.request, ""
        lines = connection.makefile("rb")
        connection.sendall(b"220 other.test ESMTP\r\n")
        while line := lines.readline().decode().strip():
            reply = b"250 OK"
            if line.startswith("EHLO") and connection is self.request:
                reply = b"250-other.test\r\n250 STARTTLS"
            elif line == "STARTTLS":
                connection.sendall(b"220 go on\r\n")
                connection = TLS.wrap_socket(connection, server_side=True)
                lines = connection.makefile("rb")
                continue
            elif line.startswith("RCPT"):
                recipient = line.partition("<")[2].partition(">")[0]
                reply = b"550 5.1.1 unknown" if recipient.startswith("unknown@") else reply
            elif line == "DATA":
                connection.sendall(b"354 go on\r\n")
                while lines.readline() not in (b".\r\n", b""):
                    pass
                with (SHARED / "delivered").open("a") as file:
                    print(recipient, file=file)
            connection.sendall(reply + b"\r\n")


names = [RIGHT, "mx.dane-wrong.test", *(f"mta-sts.{domain}" for domain in DOMAINS)]
certificate("authority", "-addext", "keyUsage=keyCertSign")
certificate(SELF_SIGNED, "-addext", f"subjectAltName=DNS:{SELF_SIGNED}")
certificate(
    "server",
    *("-CA", "/tmp/authority.pem", "-CAkey", "/tmp/authority.key", "-addext", "basicConstraints=CA:FALSE"),
    *("-addext", "subjectAltName=" + ",".join(f"DNS:{name}" for name in names)),
)
TLS = server_context("server")
TLS.sni_callback = choose_certificate

(SHARED / "certs").mkdir(exist_ok=True)
(SHARED / "certs/authority.pem").write_text(Path("/tmp/authority.pem").read_text())
subprocess.run(["openssl", "rehash", SHARED / "certs"], check=True)
(SHARED / "resolver").write_text("validates")
(SHARED / "delivered").touch()

web = socketserver.ThreadingTCPServer((ADDRESS, 443), Policies)
web.socket = TLS.wrap_socket(web.socket, server_side=True)
for server in (web, socketserver.UDPServer((ADDRESS, 53), Resolver), socketserver.ThreadingTCPServer((ADDRESS, 25), Mail)):
    threading.Thread(target=server.serve_forever).start()
(SHARED / "resolv.conf").write_text(f"nameserver {ADDRESS}\n")
threading.Event().wait()
