"""Answers each request with its settings, its password and the request's path."""

import os
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path


class Greeter(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        Path("/state/last").write_text(self.path)
        self.send_response(200)
        self.end_headers()
        self.wfile.write(f"{Path('/app/title').read_text()} {os.environ['LOGIN']} {self.path}".encode())


ThreadingHTTPServer(("", 8000), Greeter).serve_forever()
