"""An app behind the web server. Arguments: its address, and for TLS a PEM file with certificate and key.

Prints its port, which is any unless `PORT` is set. `/flaky` closes every other connection without an answer, as an app does that stops.
"""

import base64
import hashlib
import http.server
import itertools
import os
import ssl
import sys
import threading

flaky = itertools.count()
released = threading.Event()


class App(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def answer(self, text):
        self.send_response(200)
        self.send_header("Content-Length", str(len(text)))
        self.end_headers()
        self.wfile.write(text.encode())

    def do_GET(self):
        if self.headers["Upgrade"] == "websocket":
            self.echo()
        elif self.path == "/flaky" and next(flaky) % 2 == 0:
            self.close_connection = True
        elif self.path == "/stream":
            self.send_response(200)
            self.send_header("Content-Length", "13")
            self.end_headers()
            self.wfile.write(b"first\n")
            released.wait()
            self.wfile.write(b"second\n")
        else:
            if self.path == "/release":
                released.set()
            names = ["Host", "X-Forwarded-For", "X-Forwarded-Proto"]
            self.answer(" ".join(str(self.headers[name]) for name in names))

    def do_PUT(self):
        left = length = int(self.headers["Content-Length"])
        while left and (piece := self.rfile.read(min(left, 1 << 20))):
            left -= len(piece)
        self.answer(str(length - left))

    def echo(self):
        """Switches to WebSocket, and sends back every byte."""
        key = self.headers["Sec-WebSocket-Key"] + "258EAFA5-E914-47DA-95CA-C5AB0DC85B11"
        self.send_response(101)
        self.send_header("Upgrade", "websocket")
        self.send_header("Connection", "Upgrade")
        self.send_header("Sec-WebSocket-Accept", base64.b64encode(hashlib.sha1(key.encode()).digest()).decode())
        self.end_headers()
        while piece := self.rfile.read1(4096):
            self.wfile.write(piece)
        self.close_connection = True

    def log_message(self, *_):
        pass


server = http.server.ThreadingHTTPServer((sys.argv[1], int(os.environ.get("PORT", "0"))), App)
if len(sys.argv) > 2:
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(sys.argv[2])
    server.socket = tls.wrap_socket(server.socket, server_side=True)
print(server.server_port, flush=True)
server.serve_forever()
