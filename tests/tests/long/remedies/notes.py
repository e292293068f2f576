"""Answers with its GREETING once it has stored a note, or with an error if that is "broken"."""
import http.server
import os


class Notes(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        greeting = os.environ["GREETING"]
        if greeting == "broken":
            self.send_error(500, "GREETING is wrong")
            return
        with open("/data/notes", "ab", buffering=0) as notes:
            notes.write(bytes(8192))
            os.fsync(notes)
        self.send_response(200)
        self.end_headers()
        self.wfile.write(greeting.encode())


http.server.ThreadingHTTPServer(("", 8000), Notes).serve_forever()
