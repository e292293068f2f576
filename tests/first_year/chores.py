"""What the household does more than once in the year."""

import re

from agreement import active, agree
from house import USB_DEVICE, USB_UUID, House, Machine
from manual import Section
from memory import Memory

APPLY = [("Apply? [y/N] ", "y")]
YES = [("[y/N] ", "y")]


def install(machine: Machine, release: str | None = None) -> None:
    """Installs today's package, or that of the release."""
    folder = "/media/released" if release else "/media/package"
    machine.type(f"cd {folder} && " + Section("start/first-home.md", "1. Install", release).code("apt install"))


def mount_the_disk(machine: Machine, page: Section) -> None:
    machine.type(page.code("mount").replace("/dev/sdX1", USB_DEVICE))
    line = Section("guides/backups.md", "To a USB disk").code("UUID=").replace("...", USB_UUID)
    machine.run("cat >>/etc/fstab", f"{line}\n")


def join(new: Machine, member: Machine, page: Section) -> None:
    [code] = re.findall(r"this code: (.+)", member.type(page.code("thermidor invite")))
    new.type(page.code("thermidor join"), [("in maison: ", code)])


def back_up(house: House) -> None:
    house.machines["salon"].type(Section("guides/backups.md", "To a USB disk").code("thermidor backup run"))


def move_mail(house: House, memory: Memory, to: str) -> None:
    if active(house, "mail").name != to:
        move = Section("guides/operate.md", "Stop, start and move a service").code("thermidor move")
        house.machines["salon"].type(move.replace("bureau", to))
        agree(house, memory)


def unplug_for_a_while(house: House, memory: Memory, machine: Machine) -> None:
    machine.cut_power()
    agree(house, memory)
    house.switch_on(machine.name)
    agree(house, memory)


def shut_down(machine: Machine, release: str | None = None) -> None:
    machine.shut_down(Section("guides/summer.md", "Switch radiators off", release).code("poweroff"))
