"""Waits for emulated machines, and says what the test is doing."""

import time
from collections.abc import Callable
from typing import TypeVar

LIMIT_S = 1800
# How long a client waits for an answer.
TIMEOUT_S = 120
T = TypeVar("T")


def say(text: str) -> None:
    print(time.strftime("%T"), text)


def soon(check: Callable[[], T], limit_s: int = LIMIT_S) -> T:
    """Repeats a check until its assertions hold and its connections work."""
    end, last = time.monotonic() + limit_s, ""
    while True:
        try:
            return check()
        except (AssertionError, OSError) as error:
            if time.monotonic() > end:
                raise
            if str(error) != last:
                last = str(error)
                say(f"  not yet: {last}")
        time.sleep(10)
