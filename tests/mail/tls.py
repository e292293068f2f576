"""Runs testssl.sh on each port of a home, and fails for what it rates as medium or worse."""

import concurrent.futures
import json
import subprocess

from programs import ADDRESS, HOST, INTERNET, ROOT

# Each port with its protocol before STARTTLS.
PORTS = {25: "smtp", 465: None, 587: "smtp", 993: None, 443: None}
GRAVE = ["MEDIUM", "HIGH", "CRITICAL", "FATAL"]
# The lab's authority signs for half a day, and revokes nothing.
OF_THE_LAB = ["cert_expirationStatus", "cert_notAfter", "cert_revocation"]


def findings(port):
    report = INTERNET / f"testssl-{port}.json"
    starttls = ["--starttls", PORTS[port]] if PORTS[port] else []
    tests = ["--protocols", "--std", "--pfs", "--server-defaults", "--vulnerable"]
    options = ["--quiet", "--warnings", "off", "--add-ca", ROOT, "--ip", ADDRESS, "--jsonfile", report]
    # Its exit code counts the tests that it could not make, which the report names too.
    subprocess.run(["testssl", *tests, *options, *starttls, f"{HOST}:{port}"], stdin=subprocess.DEVNULL, capture_output=True)
    lines = json.loads(report.read_text())
    assert any(line["id"] == "TLS1_3" and line["finding"].startswith("offered") for line in lines), (port, lines)
    # Port 25 also has a self-signed certificate. With several, an id ends in the certificate's number.
    for number in {line["id"].partition(" <")[2] for line in lines if port == 25 and line["finding"] == "mail.invalid"} - {""}:
        lines = [line for line in lines if not line["id"].endswith(number)]
    grave = [line for line in lines if line["severity"] in GRAVE and line["id"].split()[0] not in OF_THE_LAB]
    print(f"port {port}: {len(lines)} lines, {len(grave)} grave")
    return [f"{port} {line['severity']} {line['id']}: {line['finding']}" for line in grave]


with concurrent.futures.ThreadPoolExecutor(2) as pool:
    found = sum(pool.map(findings, PORTS), [])
assert not found, "\n".join(found)
