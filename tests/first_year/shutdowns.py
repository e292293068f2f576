"""Shuts the leader and a standby down in turn while a service writes: shutdowns.py FOLDER. tests/first-year.sh starts it."""

import itertools
import socket
import sys
import threading
import time
from pathlib import Path

from agreement import Status, status
from chores import join
from house import FLOATING, House, Machine
from manual import Section
from patience import say, soon

SHUTDOWNS = 10
NAMES = ("salon", "bureau", "cave")
# The service stores a line, and answers with all that it has once that is on the disk.
SAVE = """#!/bin/sh
read -r line && echo "$line" >>/data/lines && busybox sync -d /data/lines && busybox cat /data/lines
"""
IMPORT_IMAGE = """mkdir -p image/bin image/data && cd image && cat >bin/save && chmod +x bin/save
cp /bin/busybox bin/ && ln -s busybox bin/sh && tar -c . | docker import - notes:1"""
HOME_YAML = f"""home: maison
address: {FLOATING}/24
radiators:
  salon: {{ heats: room, power: 250 }}
  bureau: {{ heats: room, power: 250 }}
  cave: {{ heats: room, power: 250 }}
services:
  notes:
    image: notes:1
    command: [ /bin/busybox, nc, -ll, -p, "7000", -e, /bin/save ]
    ports: [ "7000:7000" ]
    volumes: [ "notes:/data" ]
    stop_grace_period: 1s
volumes:
  notes: {{ size: 64m }}
"""


class Writer(threading.Thread):
    """Stores one line after the other, and checks each answer for all lines that were confirmed before."""

    def __init__(self) -> None:
        super().__init__(daemon=True)
        self.confirmed: set[str] = set()
        self.lost: set[str] = set()

    def run(self) -> None:
        for number in itertools.count():
            time.sleep(2)
            try:
                self.store(f"line-{number}")
            except OSError as error:
                say(f"  line {number}: {error!r}")

    def store(self, line: str) -> None:
        with socket.create_connection((FLOATING, 7000), timeout=60) as connection:
            connection.sendall(f"{line}\n".encode())
            stored = set(connection.makefile().read().split())
        if line in stored:
            self.lost |= self.confirmed - stored
            self.confirmed.add(line)

    def wait_for_more_lines(self) -> None:
        wanted = len(self.confirmed) + 5

        def has_them() -> None:
            assert len(self.confirmed) >= wanted, "no further lines were stored"

        soon(has_them)
        assert not self.lost, f"these lines were lost: {sorted(self.lost)}"


def wait_until_whole(house: House) -> Status:
    def whole() -> Status:
        home = status(house)
        assert "survives the loss of any one radiator" in home["verdict"]["text"], home["verdict"]["text"]
        assert sum(replica["in_sync"] for replica in home["volumes"][0]["replicas"]) == 3, "a replica is behind"
        assert home["leader"] and home["services"][0]["state"] == "runs", "the service does not run"
        return home

    return soon(whole)


def form_home(house: House) -> None:
    house.switch_on(*NAMES)
    salon = house.machines["salon"]
    salon.run(IMPORT_IMAGE, SAVE)
    # Each import would give another image, which the home reports as a problem.
    image = salon.run("docker save notes:1 | base64")
    for machine in house.running():
        machine.run("base64 --decode | docker load", image)
        machine.run("apt-get install --yes /media/package/*.deb")

    # Without KVM a machine needs about twenty times as long for everything.
    salon.type("thermidor init maison --slow 20")
    for name in NAMES[1:]:
        join(house.machines[name], salon, Section("guides/operate.md", "Add a radiator"))
    salon.run("cat >home.yaml && thermidor apply --yes home.yaml", HOME_YAML)


def idle_machines(house: House) -> tuple[Machine, Machine]:
    """Returns the leader and a standby. While the active one leads, its daemon is restarted."""
    while True:
        home = wait_until_whole(house)
        leader, active = home["leader"], home["services"][0]["active"]
        if leader != active:
            [standby] = set(NAMES) - {leader, active}
            return house.machines[leader], house.machines[standby]
        house.machines[active].type("systemctl restart thermidor")


def main(folder: Path) -> None:
    house, writer = House(folder, None), Writer()
    try:
        form_home(house)
        wait_until_whole(house)
        writer.start()

        for number in range(1, SHUTDOWNS + 1):
            began = time.monotonic()
            leader, standby = idle_machines(house)
            # The active's volume process learns who leads when the standby leaves, and must later find the next leader.
            machine, role = (standby, "a standby") if number % 2 else (leader, "the leader")
            writer.wait_for_more_lines()
            machine.shut_down("systemctl poweroff")
            writer.wait_for_more_lines()

            events = house.running()[0].run("thermidor events")
            assert "has stalled" not in events, events
            house.switch_on(machine.name)
            print(f"test shutdown {number}, of {role} ... ok ({time.monotonic() - began:.0f} s)")
    finally:
        house.cut_power()
    print(f"test result: ok. {SHUTDOWNS} passed; 0 failed")


main(Path(sys.argv[1]))
