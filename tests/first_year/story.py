"""The six steps of the year. What the household types comes from the manual, with its own names in place of the examples'."""

import re

import clients
from agreement import active, agree
from clients import ACCOUNT, DOMAIN, PASSWORD, Memory
from house import FLOATING, USB_DEVICE, USB_UUID, House, Machine
from manual import Section
from patience import say, soon

APPLY = [("Apply? [y/N] ", "y")]
YES = [("[y/N] ", "y")]


def install(machine: Machine) -> None:
    machine.type(Section("start/first-home.md", "1. Install").code("apt install"))


def mount_the_disk(machine: Machine, page: Section) -> None:
    machine.type(page.code("mount").replace("/dev/sdX1", USB_DEVICE))
    line = Section("guides/backups.md", "To a USB disk").code("UUID=").replace("...", USB_UUID)
    machine.run("cat >>/etc/fstab", f"{line}\n")


def one_machine(house: House, memory: Memory) -> None:
    """One machine gets mail, an app that ran under Compose, and a backup on a disk."""
    salon = house.machines["salon"]
    house.switch_on("salon")
    salon.run("cp -r /media/blog . && cp /bin/busybox blog/site/ && cd blog && docker compose up -d")
    soon(lambda: clients.write_post(memory, salon.address))

    install(salon)
    # Without KVM a machine needs about twenty times as long for everything.
    salon.type(Section("start/first-home.md", "2. Create the home").code("thermidor init") + " --slow 20")
    answers = [("addresses: ", DOMAIN), ("account: ", ACCOUNT), ("one): ", PASSWORD), ("again: ", PASSWORD)]
    salon.type(Section("start/first-home.md", "3. Add mail").code("thermidor add"), answers + APPLY)
    memory.address = salon.address

    apps = Section("guides/apps.md", "Bring a project that runs today")
    add = apps.code("thermidor add").replace("PROJECT", "blog")
    salon.type(f"{add} --with 'size: 512m'", APPLY + YES)
    agree(house, memory)

    backups = Section("guides/backups.md", "To a USB disk")
    mount_the_disk(salon, backups)
    page = salon.type(backups.code("thermidor add"), APPLY)
    words = [word for row in re.findall(r"^(.*)#\d\d$", page, flags=re.M) for word in re.findall("[a-z]+", row)]
    assert len(words) == 24, words
    memory.words = " ".join(words)
    salon.type("cd blog && " + apps.code("docker compose down -"))
    agree(house, memory)


def join(house: House, name: str, further_yaml: str = "") -> None:
    page = Section("guides/operate.md", "Add a radiator")
    salon, new = house.machines["salon"], house.machines[name]
    house.switch_on(name)
    install(new)
    [code] = re.findall(r"this code: (.+)", salon.type(page.code("thermidor invite")))
    new.type(page.code("thermidor join"), [("in maison: ", code)])
    if further_yaml:
        text = salon.run("thermidor home-yaml").replace("radiators:\n", further_yaml + "radiators:\n")
        salon.edit(page.code("thermidor edit"), text, APPLY)


def three_machines(house: House, memory: Memory) -> None:
    """A second joins. Each is rebooted. A third joins, and the active one loses its power."""
    address = Section("guides/operate.md", "Add a radiator").code("address:").replace("192.168.1.50", FLOATING)
    join(house, "bureau", f"{address}\n")
    memory.address = FLOATING
    agree(house, memory)
    for machine in house.running():
        machine.reboot(Section("guides/operate.md", "Switch a radiator off and on").code("reboot"))
        agree(house, memory)

    join(house, "cave")
    agree(house, memory)
    unplugged = active(house)
    unplugged.cut_power()
    agree(house, memory)
    house.switch_on(unplugged.name)
    agree(house, memory)


def summer(house: House, memory: Memory) -> None:
    """Summer: two are shut down, one after the other. The house has a power cut. Both return."""
    # salon stays on, because it has the disk. Mail is on the one that goes last, which has to hand everything over.
    last = active(house).name
    if last == "salon":
        last = "bureau"
        house.machines["salon"].type(Section("guides/operate.md", "Stop, start and move a service").code("thermidor move"))
        agree(house, memory)
    for name in "cave" if last == "bureau" else "bureau", last:
        house.machines[name].shut_down(Section("guides/summer.md", "Switch radiators off").code("poweroff"))
        agree(house, memory)
    house.cut_power()
    house.switch_on("salon")
    agree(house, memory)
    house.switch_on("bureau", "cave")
    agree(house, memory)


def deleted_message(house: House, memory: Memory) -> None:
    """A message is deleted, and restored."""
    salon, before = house.machines["salon"], clients.letters(memory.address)
    table = salon.run("thermidor status")
    assert re.findall(r"^ +(blog|mail) .* ago$", table, flags=re.M) == ["blog", "mail"], f"no backup ran by itself: {table}"
    salon.type(Section("guides/backups.md", "Check that it works").code("thermidor backup run"))
    deleted = min(memory.owed())
    clients.delete(memory.address, deleted)
    assert deleted in before and deleted not in clients.letters(memory.address)
    salon.type(Section("guides/restore.md", "Bring back deleted mail or files").code("thermidor restore"))
    agree(house, memory)
    after = [letter for letter in clients.letters(memory.address) if letter in before]
    assert sorted(after) == sorted(before), f"the inbox had {before}, and has {after}"


def total_loss(house: House, memory: Memory) -> None:
    """All machines are lost. A bare one recovers from the disk and the 24 words."""
    backed_up = len(memory.accepted)
    house.machines["salon"].type(Section("guides/backups.md", "To a USB disk").code("thermidor backup run"))
    clients.send(memory)
    house.cut_power()

    bare, page = house.machines["bare"], Section("guides/recovery.md", "When all radiators are lost")
    house.switch_on("bare")
    memory.may_be_lost = memory.accepted[backed_up:]
    say(f"{len(memory.may_be_lost)} messages came after the last backup began")
    if memory.address != FLOATING:
        memory.address = bare.address
    install(bare)
    mount_the_disk(bare, page)
    bare.run("cat >page.txt", memory.words)
    bare.type(page.code("thermidor recover"), YES)
    agree(house, memory)
    bare.type(page.code("thermidor home-yaml"))
    bare.run("cmp /media/blog/compose.yaml maison/blog/compose.yaml")


def moving_out(house: House, memory: Memory) -> None:
    """The app is exported, and runs under Compose. The package is purged, and leaves only the data."""
    [machine] = house.running()
    stop, export, edit, compose = Section("guides/export.md", "Move an app out").lines()
    machine.type(stop)
    machine.type(export)
    machine.edit(edit, re.sub(r"^apps:\n( .*\n)*", "", machine.run("thermidor home-yaml"), flags=re.M), APPLY)
    # The page says that this fails until the home has freed the port.
    soon(lambda: machine.type(compose), limit_s=120)
    soon(lambda: clients.write_post(memory, machine.address))
    agree(house, memory, ["mail"])

    machine.type(Section("reference/install.md", "Remove").code("apt purge"), [("[Y/n] ", "y")])
    clients.write_post(memory, machine.address)
    machine.run("cd /srv/blog && docker compose down")
    machine.run(". /media/one-home.sh; exec >&2; set -ex; only_data_stay mail; no_file_stays")
    assert FLOATING not in machine.run("ip address"), "the machine still has the floating address"
    mount = Section("guides/troubleshooting.md", "The only up-to-date replica is gone").code("mount")
    machine.run("cp /var/lib/thermidor/volumes/mail/image COPY")
    machine.type(mount)
    # The last ones may still be in the queue.
    missing = memory.owed() - set(re.findall(r"letter-\d+", machine.run("grep -rhao 'This is letter-[0-9]*' /mnt")))
    assert not missing, f"the data folder lacks {sorted(missing)}"
    say(f"the data folder has all {len(memory.owed())} messages")


STEPS = dict(enumerate([one_machine, three_machines, summer, deleted_message, total_loss, moving_out], start=1))
