"""Asks Dovecot whether a password is right, by its authentication protocol."""

import base64
import os
import socket

SOCKET = "/run/dovecot/auth-calendars"
# Longer than Dovecot's pause after wrong passwords.
ANSWER_MAX_S = 40


def account_of(login: bytes, password: bytes, client: str) -> str | None:
    """The account's name, or None if the login is wrong. Raises OSError if Dovecot can't tell now."""
    if not login or not password or b"\0" in login + password or len(login + password) > 2048:
        return None
    response = base64.b64encode(b"\0" + login + b"\0" + password).decode()
    with socket.socket(socket.AF_UNIX) as dovecot:
        dovecot.settimeout(ANSWER_MAX_S)
        dovecot.connect(SOCKET)
        dovecot.sendall(
            f"VERSION\t1\t2\nCPID\t{os.getpid()}\n"
            f"AUTH\t1\tPLAIN\tservice=dav\tnologin\tsecured\trip={client}\tresp={response}\n".encode()
        )
        with dovecot.makefile(encoding="utf-8", errors="replace") as lines:
            for line in lines:
                verb, *fields = line.rstrip("\n").split("\t")
                values = {key: value for key, _, value in (field.partition("=") for field in fields)}
                if verb == "OK":
                    return values["user"]
                if verb == "FAIL":
                    if "temp" in values or values.get("code") == "temp_fail":
                        break
                    return None
    raise OSError("Dovecot can't check passwords now")
