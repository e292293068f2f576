"""Makes a network device, and gives each packet that is routed into it back to the kernel after a delay.

    delay.py DEVICE SECONDS
"""

import fcntl
import os
import select
import struct
import sys
import time
from collections import deque

TUNSETIFF = 0x400454CA
IFF_TUN, IFF_NO_PI = 0x0001, 0x1000

device = os.open("/dev/net/tun", os.O_RDWR)
fcntl.ioctl(device, TUNSETIFF, struct.pack("16sH22x", sys.argv[1].encode(), IFF_TUN | IFF_NO_PI))
delay_s = float(sys.argv[2])
held: deque[tuple[float, bytes]] = deque()
while True:
    wait_s = max(0.0, held[0][0] - time.monotonic()) if held else None
    if select.select([device], [], [], wait_s)[0]:
        held.append((time.monotonic() + delay_s, os.read(device, 1 << 16)))
    while held and held[0][0] <= time.monotonic():
        os.write(device, held.popleft()[1])
