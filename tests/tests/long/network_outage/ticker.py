"""Is nearly always in an fsync, and ends at its first error. Meanwhile it floods HOST PORT, if that listens."""

import os
import socket
import sys
import threading
import time


def keep_sending(host: str, port: int) -> None:
    while True:
        try:
            with socket.create_connection((host, port), timeout=1) as connection:
                connection.settimeout(None)
                while True:
                    connection.sendall(b"." * 65536)
                    time.sleep(0.01)
        except OSError:
            time.sleep(1)


threading.Thread(target=keep_sending, args=(sys.argv[1], int(sys.argv[2])), daemon=True).start()
ticks = os.open("/ticks/log", os.O_WRONLY | os.O_CREAT | os.O_APPEND)
while True:
    os.write(ticks, b".")
    os.fsync(ticks)
    time.sleep(0.02)
