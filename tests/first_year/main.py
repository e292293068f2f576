"""Runs steps of the story, and saves the house after each: main.py FOLDER [STEP...]. tests/first-year.sh starts it."""

import json
import shutil
import sys
import time
from dataclasses import asdict
from pathlib import Path

from agreement import agree
from clients import Memory, Postman
from house import House
from patience import say
from story import STEPS


def last_saved(folder: Path, before: int) -> Path | None:
    """Also deletes what was saved later, because that story is about to be told again."""
    for number in STEPS:
        if number >= before and (folder / f"after-{number}").exists():
            shutil.rmtree(folder / f"after-{number}")
    saved = max((file.parent for file in folder.glob("after-*/state.json")), default=None)
    if before > 1 and not saved:
        sys.exit(f"nothing was saved before step {before}: begin with step 1")
    return saved


def save(house: House, memory: Memory, to: Path) -> None:
    # Mail goes on arriving, so the list of accepted messages must not be newer than the disks.
    state = json.dumps({"memory": asdict(memory), "on": [machine.name for machine in house.running()]})
    to.mkdir()
    house.save(to / "disks")
    (to / "state.json").write_text(state)


def show_the_failure(house: House) -> None:
    for machine in house.running():
        try:
            machine.type("thermidor status --wide; thermidor events | tail -20; sync --file-system /")
        except AssertionError as error:
            say(str(error))


def main(folder: Path, numbers: list[int]) -> None:
    if numbers != sorted(set(numbers) & set(STEPS)):
        sys.exit(f"give steps from 1 to {len(STEPS)}, in their order")
    saved = last_saved(folder, numbers[0])
    state = json.loads((saved / "state.json").read_text()) if saved else {"memory": {}}
    house, memory = House(folder, saved / "disks" if saved else None), Memory(**state["memory"])
    postman = Postman(memory)
    postman.start()
    try:
        if saved:
            say(f"resuming from {saved}")
            house.switch_on(*state["on"])
            agree(house, memory)
        for number in numbers:
            began, accepted = time.monotonic(), postman.accepted
            say(f"step {number}: {STEPS[number].__doc__}")
            STEPS[number](house, memory)
            assert not postman.bounces, f"mail was refused for good: {postman.bounces}"
            assert postman.accepted > accepted, "no incoming mail was accepted during this step"
            print(f"test step {number} ... ok ({time.monotonic() - began:.0f} s)")
            if number < len(STEPS):
                save(house, memory, folder / f"after-{number}")
    except Exception as error:
        say(f"FAILED: {error!r}; the machines' logs and disks are in {folder}")
        show_the_failure(house)
        raise
    finally:
        house.cut_power()
    print(f"test result: ok. {len(numbers)} passed; 0 failed")


main(Path(sys.argv[1]), [int(number) for number in sys.argv[2:]] or list(STEPS))
