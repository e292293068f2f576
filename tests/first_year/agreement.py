"""Compares what `thermidor status` says with what the clients and the machines show."""

import json
from collections.abc import Sequence
from typing import Any

import blog
import mail
from house import FLOATING, House, Machine
from memory import Memory
from patience import say, soon

Status = dict[str, Any]


def radiator_name(machine: Machine) -> str:
    """The bare machine recovers the home as salon."""
    return "salon" if machine.name == "bare" else machine.name


def status(house: House) -> Status:
    return dict(json.loads(house.running()[0].run("thermidor status -o json")))


def active(house: House, service: str) -> Machine:
    """The machine that runs a service."""
    return next(house.machines[it["active"]] for it in status(house)["services"] if it["name"] == service)


def placement(home: Status) -> dict[str, tuple[str, int]]:
    """The radiator and the epoch of each service that is said to serve."""
    serving = [it for it in home["services"] if it["state"] == "runs" and not it.get("awaits_answer")]
    return {it["name"]: (it["active"], it["epoch"]) for it in serving}


def settled(house: House, services: Sequence[str]) -> Status:
    """The status, if it says that the home makes full use of the machines that are on."""
    home, on = status(house), {radiator_name(machine) for machine in house.running()}
    verdict = home["verdict"]
    problems = [it["text"] for it in verdict["problems"]]
    assert home["quorum"] and set(placement(home)) == set(services), f"{verdict['text']} {problems}"
    members = {it["name"]: it["state"] for it in home["radiators"] if it["address"]}
    assert {name for name, state in members.items() if state == "on"} == on, f"the radiators are {members}"
    for volume in home["volumes"]:
        in_sync = {it["radiator"] for it in volume["replicas"] if it["in_sync"]}
        assert volume["service"] not in services or in_sync == on, f"{volume['name']} is in sync on {sorted(in_sync)}"
    if home.get("tie_breaker") and len(members) == 3:
        assert len(on) != 2 or home["tie_breaker"]["armed"], f"the tie-breaker is {home['tie_breaker']}"
    if home["address"]:
        assert home["address"]["holder"] == placement(home)["mail"][0], f"the address is {home['address']}"
    if len(home["radiators"]) == len(on):
        assert not problems, f"all machines are on, but: {problems}"
    elif len(members) > len(on):
        assert problems, "a machine is off, and no problem is reported"
    else:
        # A recovered home also lists the radiators that have not joined again. It lacks nothing but their copies.
        found = {(it["code"], "`thermidor invite`" in it.get("hint", "")) for it in verdict["problems"]}
        assert found == {("volume-degraded", True)}, f"the recovered home reports {verdict['problems']}"
    survives = "survives the loss of any one radiator" in verdict["text"]
    assert survives == (len(on) == 3), verdict["text"]
    return home


def compare(house: House, memory: Memory, home: Status) -> None:
    mail.send(memory)
    mail.letters(memory.address)
    if "blog" in placement(home):
        blog.upload(memory)
    for machine in house.running():
        name = radiator_name(machine)
        found = machine.run("docker ps --format '{{.Names}}' && ip -brief address show lan0").split()
        for service, (radiator, _) in placement(home).items():
            is_here = any(it.split(".")[:3] == ["thermidor", "maison", service] for it in found)
            assert is_here == (radiator == name), f"{service} is said to run on {radiator}, and {name} has {found}"
        if home["address"]:
            is_here = any(it.startswith(f"{FLOATING}/") for it in found)
            assert is_here == (home["address"]["holder"] == name), f"{home['address']}, and {name} has {found}"


def no_mail_is_lost(memory: Memory) -> None:
    owed = memory.letters.owed()

    def all_are_delivered() -> None:
        missing = owed - set(mail.letters(memory.address))
        assert not missing, f"the inbox lacks {sorted(missing)}"

    soon(all_are_delivered)
    say(f"the inbox has all {len(owed)} messages")


def agree(house: House, memory: Memory, services: Sequence[str] = ("mail", "blog")) -> None:
    """Once the home says that its services run, clients get one attempt, and another only if one has moved since."""
    for attempts_left in 2, 1, 0:
        home = soon(lambda: settled(house, services))
        try:
            compare(house, memory, home)
            break
        except (AssertionError, OSError) as error:
            if not attempts_left or placement(status(house)) == placement(home):
                raise
            say(f"a service has moved during the comparison: {error}")
    house.running()[0].type("thermidor status")
    no_mail_is_lost(memory)
    if "blog" in services:
        blog.no_photo_is_lost(memory)
