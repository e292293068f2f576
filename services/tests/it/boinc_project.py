"""A BOINC project on the loopback address. It gives one endless task to the key `sesame`, and refuses other keys."""
import http.server
import os
import pathlib
import time

URL = "http://127.0.0.1:8000/"
# A program that is already in the data folder needs no signature.
FOLDER = pathlib.Path("/srv/boinc/projects/127.0.0.1_8000")
FOLDER.mkdir(parents=True, exist_ok=True)
(FOLDER / "beat").write_text("#!/bin/sh\nwhile :; do echo beat >>../../beats; sleep 0.1; done\n")
os.chmod(FOLDER / "beat", 0o755)
(FOLDER / "app_info.xml").write_text("""<app_info>
<app><name>beat</name></app>
<file_info><name>beat</name><executable/></file_info>
<app_version>
<app_name>beat</app_name><version_num>100</version_num>
<file_ref><file_name>beat</file_name><main_program/></file_ref>
</app_version>
</app_info>
""")
WORK = f"""<workunit>
<name>unit</name><app_name>beat</app_name>
<rsc_fpops_est>1e13</rsc_fpops_est><rsc_fpops_bound>1e18</rsc_fpops_bound>
<rsc_memory_bound>1e7</rsc_memory_bound><rsc_disk_bound>1e7</rsc_disk_bound>
</workunit>
<result>
<name>task</name><wu_name>unit</wu_name><version_num>100</version_num>
<report_deadline>{time.time() + 86400}</report_deadline>
</result>"""
REFUSAL = '<message priority="notice">Invalid or missing account key.</message>'


class Project(http.server.BaseHTTPRequestHandler):
    def answer(self, body):
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def do_GET(self):
        self.answer(f"<scheduler>{URL}scheduler</scheduler>\n".encode())

    def do_POST(self):
        request = self.rfile.read(int(self.headers["Content-Length"]))
        reply = WORK if b"<authenticator>sesame<" in request else REFUSAL
        head = f"<master_url>{URL}</master_url>\n<project_name>mock</project_name>\n<request_delay>3600</request_delay>"
        self.answer(f"<scheduler_reply>\n{head}\n{reply}\n</scheduler_reply>\n".encode())

    def log_message(self, *_):
        pass


server = http.server.HTTPServer(("127.0.0.1", 8000), Project)
open("/tmp/listening", "w").close()
server.serve_forever()
