"""Mail and uploads keep arriving, whatever happens in the house."""

import threading
import time
from collections.abc import Callable

from mail import is_permanent
from memory import Memory
from patience import say

# More would take all of an emulated processor.
INTERVAL_S = 15


class Traffic(threading.Thread):
    def __init__(self, name: str, send: Callable[[Memory], None], memory: Memory) -> None:
        super().__init__(name=name, daemon=True)
        self.send = send
        self.memory = memory
        self.bounces: list[str] = []
        self.last_outcome = ""
        self.accepted = 0

    def run(self) -> None:
        while True:
            time.sleep(INTERVAL_S)
            if self.memory.address:
                # A connection to a machine without power hangs, and must not hold up the next one.
                threading.Thread(target=self.deliver, daemon=True).start()

    def deliver(self) -> None:
        try:
            self.send(self.memory)
            self.accepted += 1
            outcome = "accepted"
        except OSError as error:
            outcome = repr(error)
            if is_permanent(error):
                self.bounces.append(outcome)

        if outcome != self.last_outcome:
            say(f"  incoming {self.name}: {outcome}")
        self.last_outcome = outcome
