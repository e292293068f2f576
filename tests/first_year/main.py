"""Runs the story, and saves the house after each step: main.py FOLDER [FIRST [LAST]]. tests/first-year.sh starts it."""

import shutil
import sys
import time
from pathlib import Path

import blog
import mail
from agreement import agree
from house import House
from memory import Memory
from patience import say
from servers import start_servers
from story import STEPS
from traffic import Traffic


def saved_before(folder: Path, first: int) -> Path | None:
    """Also deletes what was saved later, because that story is about to be told again."""
    saved = folder / f"after-{first - 1}"
    if first > 1 and not (saved / "memory.json").exists():
        sys.exit(f"nothing was saved before step {first}: begin with an earlier one")

    for number in STEPS:
        if number >= first and (folder / f"after-{number}").exists():
            shutil.rmtree(folder / f"after-{number}")
    return saved if first > 1 else None


def save(house: House, memory: Memory, to: Path) -> None:
    # Mail and uploads go on arriving, so the ledgers must not be newer than the disks.
    remembered = memory.to_json()
    to.mkdir()
    house.save(to / "disks")
    (to / "on").write_text(" ".join(machine.name for machine in house.running()))
    (to / "memory.json").write_text(remembered)


def show_the_failure(house: House) -> None:
    for machine in house.running():
        try:
            machine.type("thermidor status --wide; thermidor events | tail -20; sync --file-system /")
        except AssertionError as error:
            say(str(error))


def run_step(number: int, house: House, memory: Memory, traffic: list[Traffic]) -> None:
    began = time.monotonic()
    accepted = [sender.accepted for sender in traffic]
    say(f"step {number}: {STEPS[number].__doc__}")
    STEPS[number](house, memory)

    for sender, before in zip(traffic, accepted):
        assert not sender.bounces, f"{sender.name} was refused for good: {sender.bounces}"
        assert sender.accepted > before, f"no incoming {sender.name} was accepted during this step"
    print(f"test step {number} ... ok ({time.monotonic() - began:.0f} s)")


def main(folder: Path, first: int = 1, last: int = len(STEPS)) -> None:
    if not 1 <= first <= last <= len(STEPS):
        sys.exit(f"give the first and the last step, from 1 to {len(STEPS)}")
    saved = saved_before(folder, first)
    house = House(folder, saved / "disks" if saved else None)
    memory = Memory.from_json((saved / "memory.json").read_text()) if saved else Memory()
    start_servers(folder)
    traffic = [Traffic("mail", mail.send, memory), Traffic("upload", blog.upload, memory)]
    for sender in traffic:
        sender.start()

    try:
        if saved:
            say(f"resuming from {saved}")
            house.switch_on(*(saved / "on").read_text().split())
            agree(house, memory)
        for number in range(first, last + 1):
            run_step(number, house, memory, traffic)
            if number < len(STEPS):
                save(house, memory, folder / f"after-{number}")
    except Exception as error:
        say(f"FAILED: {error!r}; the machines' logs and disks are in {folder}")
        show_the_failure(house)
        raise
    finally:
        house.cut_power()
    print(f"test result: ok. {last - first + 1} passed; 0 failed")


main(Path(sys.argv[1]), *map(int, sys.argv[2:]))
