"""Opens a WebSocket. Arguments: address, host name, root certificate.

Prints `open`, then sends each line of its input and prints what comes back.
"""

import socket
import ssl
import sys

address, name, root = sys.argv[1:]
tls = ssl.create_default_context(cafile=root)
stream = tls.wrap_socket(socket.create_connection((address, 443), timeout=60), server_hostname=name).makefile("rwb")
stream.write(
    f"GET / HTTP/1.1\r\nHost: {name}\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n"
    "Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\nSec-WebSocket-Version: 13\r\n\r\n".encode()
)
stream.flush()
assert b" 101 " in stream.readline()
while stream.readline().strip():
    pass
print("open", flush=True)
for line in sys.stdin:
    text = line.strip().encode()
    # A text frame whose mask is zero.
    frame = bytes([0x81, 0x80 | len(text), 0, 0, 0, 0]) + text
    stream.write(frame)
    stream.flush()
    print(stream.read(len(frame))[6:].decode(), flush=True)
