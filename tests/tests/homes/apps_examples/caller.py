"""Tells each caller its address, on port 7000 of TCP and UDP, over IPv4 and IPv6."""
import socket
import threading


def bound(kind):
    listener = socket.socket(socket.AF_INET6, kind)
    listener.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 0)
    listener.bind(("::", 7000))
    return listener


def text(caller):
    return caller[0].removeprefix("::ffff:").encode()


def datagrams():
    udp = bound(socket.SOCK_DGRAM)
    while True:
        _, caller = udp.recvfrom(512)
        udp.sendto(text(caller), caller)


threading.Thread(target=datagrams, daemon=True).start()
tcp = bound(socket.SOCK_STREAM)
tcp.listen()
while True:
    connection, caller = tcp.accept()
    with connection:
        try:
            connection.sendall(text(caller))
        except ConnectionError:
            pass  # Whoever only looks whether the port is open has left already.
