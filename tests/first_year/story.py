"""The steps of the year. What the household types comes from the manual, with its own names in place of the examples'."""

import re

import blog
from accidents import dead_disk, deleted_by_mistake, spoiled_update, switch_reboots, total_loss, two_machines
from agreement import agree
from blog_image import FIRST_MIGRATION, publish
from chores import APPLY, YES, install, join, mount_the_disk, move_mail, shut_down
from house import FLOATING, House
from mail import ACCOUNT, DOMAIN, PASSWORD
from manual import RELEASE, Section
from memory import Memory
from patience import say, soon


def one_machine(house: House, memory: Memory) -> None:
    """With version 0.2.0, one machine gets mail, an app that ran under Compose, and a backup on a disk."""
    salon = house.machines["salon"]
    publish(FIRST_MIGRATION)
    house.switch_on("salon")
    salon.run("cp -r /media/blog_project blog && cd blog && docker compose up -d")
    memory.address = salon.address
    soon(lambda: blog.upload(memory))

    install(salon, RELEASE)
    # Without KVM a machine needs about twenty times as long for everything.
    salon.type(Section("start/first-home.md", "2. Create the home", RELEASE).code("thermidor init") + " --slow 20")
    answers = [("W): ", "mini"), ("addresses: ", DOMAIN), ("account: ", ACCOUNT), ("one): ", PASSWORD), ("again: ", PASSWORD)]
    salon.type(Section("start/first-home.md", "3. Add mail", RELEASE).code("thermidor add"), answers + APPLY)

    apps = Section("guides/apps.md", "Bring a project that runs today", RELEASE)
    entry = Section("start/first-app.md", "2. Add it to home.yaml", RELEASE).yaml()
    salon.run("cat >>home.yaml", entry.replace("site", "blog"))
    salon.type(apps.code("thermidor apply"), APPLY)
    salon.type(apps.code("thermidor import").replace("APP", "blog"), YES)
    agree(house, memory)

    backups = Section("guides/backups.md", "To a USB disk", RELEASE)
    mount_the_disk(salon, backups)
    page = salon.type(backups.code("thermidor add"), APPLY)
    words = [word for row in re.findall(r"^(.*)#\d\d$", page, flags=re.M) for word in re.findall("[a-z]+", row)]
    assert len(words) == 24, words
    memory.words = " ".join(words)
    salon.type("cd blog && " + apps.code("docker compose down -"))
    agree(house, memory)


def three_machines(house: House, memory: Memory) -> None:
    """Two more machines join, and the home gets a floating address."""
    salon = house.machines["salon"]
    page = Section("guides/operate.md", "Add a radiator", RELEASE)
    house.switch_on("bureau", "cave")
    entries = ""
    for name in "bureau", "cave":
        install(house.machines[name], RELEASE)
        join(house.machines[name], salon, page)
        entries += page.yaml().removeprefix("radiators:\n").replace("bureau", name)

    address = page.code("address:").replace("192.168.1.50", FLOATING)
    text = salon.run("thermidor home-yaml").replace("radiators:\n", f"{address}\nradiators:\n{entries}")
    salon.edit(page.code("thermidor edit"), text, APPLY)
    memory.address = FLOATING
    agree(house, memory)


def upgrade(house: House, memory: Memory) -> None:
    """The home is upgraded while cave is off. It returns, and gets the new version by itself."""
    salon = house.machines["salon"]
    shut_down(house.machines["cave"], RELEASE)
    agree(house, memory)

    steps = Section("../CHANGELOG.md", "Upgrade steps")
    command = Section("guides/upgrade.md", "Upgrade Thermidor").code("thermidor upgrade")
    # As the changelog says, the old command fails because of the member that is off.
    shown = salon.type(f"cd /media/package && ! {command}", YES)
    assert "not upgraded: cave\n" in shown, "the command has failed for another reason"
    salon.type(steps.code("/usr/lib/thermidor/thermidor upgrade"))
    agree(house, memory)
    salon.type(steps.code("thermidor backup run"))

    house.switch_on("cave")
    agree(house, memory)
    new = salon.run("dpkg-deb --field /media/package/*.deb Version").strip()
    for machine in house.running():
        assert machine.run("dpkg-query --show --showformat '${Version}' thermidor") == new
        machine.run("cmp /usr/lib/thermidor/thermidor /proc/$(systemctl show --property MainPID --value thermidor)/exe")


def summer(house: House, memory: Memory) -> None:
    """Summer: bureau is shut down too. The house has a power cut. Both return."""
    # salon stays on, because it has the disk. bureau has to hand everything over.
    move_mail(house, memory, to="bureau")
    shut_down(house.machines["bureau"])
    agree(house, memory)

    house.cut_power()
    house.switch_on("salon")
    agree(house, memory)
    house.switch_on("bureau", "cave")
    agree(house, memory)


def moving_out(house: House, memory: Memory) -> None:
    """The app is exported, and runs under Compose. The package is purged, and leaves only the data."""
    [machine] = house.running()
    stop, export, edit, compose = Section("guides/export.md", "Move an app out").lines()
    machine.type(stop)
    machine.type(export)
    machine.edit(edit, re.sub(r"^apps:\n( .*\n)*", "", machine.run("thermidor home-yaml"), flags=re.M), APPLY)
    # The page says that this fails until the home has freed the port.
    soon(lambda: machine.type(compose), limit_s=120)
    agree(house, memory, ["mail"])
    memory.address = machine.address
    soon(lambda: blog.upload(memory))

    machine.type(Section("reference/install.md", "Remove").code("apt purge"), [("[Y/n] ", "y")])
    blog.no_photo_is_lost(memory)
    machine.run("cd /srv/blog && docker compose down")
    machine.run(". /media/one-home.sh; exec >&2; set -ex; only_data_stay mail; no_file_stays")
    assert FLOATING not in machine.run("ip address"), "the machine still has the floating address"

    mount = Section("guides/troubleshooting.md", "The only up-to-date replica is gone").code("mount")
    machine.run("cp /var/lib/thermidor/volumes/mail/image COPY")
    machine.type(mount)
    # The last ones may still be in the queue.
    owed = memory.letters.owed()
    missing = owed - set(re.findall(r"letter-\d+", machine.run("grep -rhao 'This is letter-[0-9]*' /mnt")))
    assert not missing, f"the data folder lacks {sorted(missing)}"
    say(f"the data folder has all {len(owed)} messages")


YEAR = [
    one_machine,
    three_machines,
    upgrade,
    switch_reboots,
    deleted_by_mistake,
    spoiled_update,
    dead_disk,
    two_machines,
    summer,
    total_loss,
    moving_out,
]
STEPS = dict(enumerate(YEAR, start=1))
