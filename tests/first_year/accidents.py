"""The steps of the year in which something goes wrong."""

import re
import time

import blog
import mail
from agreement import active, agree, placement, status
from blog_image import SPOILING_MIGRATION, publish
from chores import APPLY, YES, back_up, install, join, mount_the_disk, move_mail, shut_down, unplug_for_a_while
from house import House
from manual import Section
from memory import Memory
from patience import say, soon
from servers import NAS, NAS_PASSWORD

# With the leases of emulated machines, this is five times as long as a failover takes to begin.
SWITCH_BOOT_S = 90


def switch_reboots(house: House, memory: Memory) -> None:
    """The switch reboots. The services only pause."""
    before = placement(status(house))
    for machine in house.running():
        machine.set_link(is_up=False)
    time.sleep(SWITCH_BOOT_S)
    for machine in house.running():
        machine.set_link(is_up=True)
        time.sleep(2)

    agree(house, memory)
    after = placement(status(house))
    assert after == before, f"the services had the radiators and epochs {before}, and have {after}"


def deleted_by_mistake(house: House, memory: Memory) -> None:
    """A message and a photo beside the blog's live database are deleted, and restored."""
    salon = house.machines["salon"]
    page = Section("guides/restore.md", "Bring back deleted mail or files")
    inbox = mail.letters(memory.address)
    back_up(house)

    letter = min(memory.letters.owed())
    mail.delete(memory.address, letter)
    assert letter in inbox and letter not in mail.letters(memory.address)
    salon.type(page.code("thermidor restore mail"))

    # The restore must keep this new photo, whose row is in no backup. The oldest one is deleted.
    blog.upload(memory)
    photo = min(memory.photos.owed())
    run = Section("guides/operate.md", "Stop, start and move a service").code("thermidor exec")
    salon.type(run.replace("wiki/db", "blog/web").replace("ls /", f"rm /data/{photo}"))
    assert blog.missing(memory) == {photo}
    salon.type(page.code("thermidor restore photos").replace("photos /data/2024", "blog /data"))

    agree(house, memory)
    restored = [letter for letter in mail.letters(memory.address) if letter in inbox]
    assert sorted(restored) == sorted(inbox), f"the inbox had {inbox}, and has {restored}"
    files = salon.run("thermidor exec -T blog/web -- sh -c 'cd /data && echo *'").split()
    others = {name for name in files if not re.fullmatch(r"photo-\d+\.jpg", name)}
    assert others == {"blog.db", "blog.db-shm", "blog.db-wal"}, f"beside the photos there are {others}"


def spoiled_update(house: House, memory: Memory) -> None:
    """An update spoils the blog's database. All machines reboot, the blog fails over, and the update is undone."""
    salon = house.machines["salon"]
    earlier = memory.photos.owed()
    publish(SPOILING_MIGRATION)
    update = Section("guides/update.md", "Update to the newest image of a tag").code("thermidor update nextcloud")
    salon.type(update.replace("nextcloud", "blog"), YES)
    spoiled = blog.missing(memory)
    assert earlier <= spoiled, "the new version has spoiled nothing"
    memory.photos.excuse(spoiled)
    agree(house, memory)

    for machine in house.running():
        machine.reboot(Section("guides/operate.md", "Switch a radiator off and on").code("reboot"))
        agree(house, memory)
    unplug_for_a_while(house, memory, active(house, "blog"))

    page = Section("guides/update.md", "Undo an update")
    salon.type(page.code("thermidor update").replace("nextcloud", "blog"), YES)
    memory.photos.excuse([])
    since = soon(lambda: blog.missing(memory))
    assert since and not since & earlier, f"the blog lacks {sorted(since & earlier)} from before its update"

    # The author fetches the photos that came since, and uploads them again.
    salon.type(page.code("thermidor cp").replace("nextcloud:/data/new.jpg .", "blog:/data since"))
    lost = since - blog.whole(salon.run("cd since && md5sum *.jpg").splitlines())
    assert not lost, f"{sorted(lost)} were not set aside"
    for photo in since:
        blog.store(memory.address, photo)
    salon.type(Section("guides/restore.md", "Restore a whole service").code("thermidor restore mail --keep").replace("mail", "blog"), YES)
    agree(house, memory)


def dead_disk(house: House, memory: Memory) -> None:
    """The disk of salon dies while it runs mail. With a new one, it joins again under its name."""
    salon = house.machines["salon"]
    bureau = house.machines["bureau"]
    move_mail(house, memory, to="salon")
    salon.kill_disk()
    agree(house, memory)

    salon.replace_disk()
    house.switch_on("salon")
    install(salon)
    page = Section("guides/replace.md", "The old one is dead")
    bureau.type(page.code("thermidor leave").replace("cave", "salon"), YES)
    join(salon, bureau, page)

    salon.type(Section("guides/replace.md", "Afterwards").code("thermidor home-yaml").replace("FOLDER", "."))
    mount_the_disk(salon, Section("guides/backups.md", "To a USB disk"))
    agree(house, memory)
    back_up(house)


def two_machines(house: House, memory: Memory) -> None:
    """A NAS becomes the tie-breaker, and cave is shut down. Each of the other two loses its power in turn."""
    salon = house.machines["salon"]
    add = Section("guides/backups.md", "A server or a bucket").code("thermidor add backup --to rest:")
    salon.type(re.sub("rest:.*", f"{NAS} --name nas", add), [(f"{NAS}: ", NAS_PASSWORD), *APPLY])
    add = Section("guides/operate.md", "Add a tie-breaker").code("thermidor add")
    salon.type(add, [("breaks a tie: ", "nas"), *YES, *APPLY])
    agree(house, memory)

    shut_down(house.machines["cave"])
    agree(house, memory)
    first = active(house, "mail")
    [second] = set(house.running()) - {first}
    for machine in first, second:
        unplug_for_a_while(house, memory, machine)


def total_loss(house: House, memory: Memory) -> None:
    """All machines are lost. A bare one recovers from the disk and the 24 words."""
    ledgers = {"messages": memory.letters, "photos": memory.photos}
    backed_up = {name: ledger.owed() for name, ledger in ledgers.items()}
    back_up(house)
    mail.send(memory)
    blog.upload(memory)
    house.cut_power()

    bare = house.machines["bare"]
    house.switch_on("bare")
    for name, ledger in ledgers.items():
        ledger.excuse(set(ledger.confirmed) - backed_up[name])
        say(f"{len(ledger.excused)} {name} came after the last backup began")

    page = Section("guides/recovery.md", "When all radiators are lost")
    install(bare)
    mount_the_disk(bare, page)
    bare.run("cat >page.txt", memory.words)
    bare.type(page.code("thermidor recover"), YES)
    agree(house, memory)
    bare.type(page.code("thermidor home-yaml"))
    bare.run("cmp /media/blog_project/compose.yaml maison/blog/compose.yaml")
