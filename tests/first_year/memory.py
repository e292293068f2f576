"""What the household knows without its machines."""

import json
from collections.abc import Iterable
from dataclasses import asdict, dataclass, field
from typing import Self


@dataclass
class Ledger:
    """The names of all messages, or of all uploads, that the home has confirmed."""

    confirmed: list[str] = field(default_factory=list)
    # What an accident has taken, and the manual says so.
    excused: list[str] = field(default_factory=list)

    def owed(self) -> set[str]:
        return set(self.confirmed) - set(self.excused)

    def excuse(self, names: Iterable[str]) -> None:
        self.excused = sorted(names)


@dataclass
class Memory:
    # Where clients connect, once the blog runs.
    address: str = ""
    words: str = ""
    letters: Ledger = field(default_factory=Ledger)
    photos: Ledger = field(default_factory=Ledger)

    def to_json(self) -> str:
        return json.dumps(asdict(self))

    @classmethod
    def from_json(cls, text: str) -> Self:
        saved = json.loads(text)
        return cls(saved["address"], saved["words"], Ledger(**saved["letters"]), Ledger(**saved["photos"]))
