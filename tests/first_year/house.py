"""The hardware: machines in qemu, their network, and disks that outlive them."""

import os
import shutil
import signal
import socket
import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path

from patience import LIMIT_S, say, soon

# The last number of each address.
NUMBERS = {"salon": 15, "bureau": 16, "cave": 17, "bare": 18}
FLOATING = "10.0.2.50"
ROUTER = "10.0.2.2"
USB_DEVICE = "/dev/vdd"
USB_UUID = "0b5e55ed-0000-4000-8000-000000000001"
# The end of each question, and its answer.
Dialogue = Sequence[tuple[str, str]]


def run(*command: str | Path) -> None:
    subprocess.run(command, check=True)


class Machine:
    def __init__(self, name: str, folder: Path) -> None:
        self.name, self.folder = name, folder
        self.address = f"10.0.2.{NUMBERS[name]}"
        self.qemu: subprocess.Popen[bytes] | None = None
        self.has_dead_disk = False

    def is_on(self) -> bool:
        return self.qemu is not None and self.qemu.poll() is None

    def overlay(self, base: str) -> str:
        disk = self.folder / f"disks/{self.name}-{Path(base).name}.qcow2"
        if not disk.exists():
            run("qemu-img", "create", "-q", "-f", "qcow2", "-F", "raw", "-b", self.folder / base, disk)
        return f"{disk},format=qcow2"

    def switch_on(self) -> None:
        say(f"{self.name} is switched on")
        drives = [self.overlay("image/disk"), f"{self.folder}/media,format=raw,readonly=on", self.overlay("engine")]
        if self.name in ("salon", "bare"):
            drives.append(f"{self.folder}/disks/usb,format=raw")
        # A flush need not reach the host's disk: its page cache outlives qemu.
        options = [word for drive in drives for word in ("-drive", f"file={drive},if=virtio,cache=unsafe")]
        options += ["-monitor", f"unix:path={self.name}-monitor,abstract=on,server=on,wait=off"]
        options += ["-netdev", f"tap,id=lan,ifname={self.name},script=no,downscript=no"]
        options += ["-device", f"virtio-net-pci,netdev=lan,mac=52:54:00:00:00:{NUMBERS[self.name]}"]
        for log in "console", "output":
            options += ["-chardev", f"file,id={log},append=on,path={self.folder}/{self.name}-{log}.log"]
        options += ["-serial", "chardev:console", "-chardev", "null,id=status"]
        start = ["scripts/machine", "start", self.name, f"{self.folder}/image", *options]
        self.qemu = subprocess.Popen(start, env={**os.environ, "BOOT": f"systemd.setenv=ADDRESS={self.address}"})

    def cut_power(self) -> None:
        assert self.qemu
        say(f"{self.name} loses its power")
        self.qemu.kill()
        self.qemu.wait()

    def tell_qemu(self, command: str) -> None:
        """Gives qemu's monitor a command that prints nothing unless it fails."""
        with socket.socket(socket.AF_UNIX) as monitor:
            monitor.connect(f"\0{self.name}-monitor")
            monitor.sendall(f"{command}\n".encode())
            shown = b""
            while shown.count(b"(qemu) ") < 2:
                more = monitor.recv(4096)
                assert more, f"the qemu of {self.name} has ended"
                shown += more
        # The lines are the greeting, the echo of the command, and the next prompt.
        assert len(shown.split(b"\r\n")) == 3, shown

    def set_link(self, is_up: bool) -> None:
        say(f"the link of {self.name} goes {'up' if is_up else 'down'}")
        self.tell_qemu(f"set_link lan {'on' if is_up else 'off'}")

    def kill_disk(self) -> None:
        """The machine keeps its power and its network, but each read and write of its system and its engine fails."""
        say(f"the disk of {self.name} dies")
        self.has_dead_disk = True
        for drive in "virtio0", "virtio2":
            self.tell_qemu(f"drive_del {drive}")

    def replace_disk(self) -> None:
        self.cut_power()
        for disk in self.folder.glob(f"disks/{self.name}-*.qcow2"):
            disk.unlink()
        self.has_dead_disk = False

    def boot_id(self) -> str:
        if not self.is_on():
            raise RuntimeError(f"{self.name} is off; its logs are in {self.folder}")
        return self.run("cat /proc/sys/kernel/random/boot_id")

    def shut_down(self, command: str) -> None:
        assert self.qemu
        self.type_and_leave(command)
        assert self.qemu.wait(LIMIT_S) == 0

    def reboot(self, command: str) -> None:
        before = self.boot_id()
        self.type_and_leave(command)

        def is_back() -> None:
            assert self.boot_id() != before, f"{self.name} has not restarted"

        soon(is_back)

    def type_and_leave(self, command: str) -> None:
        say(f"{self.name}# {command}")
        # With 255, ssh says that the machine has ended the connection.
        assert subprocess.run(self.ssh("-n", command)).returncode in (0, 255)

    def ssh(self, flag: str, command: str) -> list[str]:
        options = "StrictHostKeyChecking=no UserKnownHostsFile=/dev/null PubkeyAuthentication=no BatchMode=yes LogLevel=error"
        options += " ConnectTimeout=120 ServerAliveInterval=30 ServerAliveCountMax=10"
        ssh = ["ssh", "-F", "none", flag, *(f"-o{option}" for option in options.split()), f"root@{self.address}"]
        environment = "PATH=/usr/sbin:/usr/bin LANG=C.UTF-8 TERM=dumb NO_COLOR=1 COMPOSE_ANSI=never EDITOR='cp /tmp/edited'"
        return ["timeout", "--foreground", str(LIMIT_S), *ssh, f"export {environment}; {command}"]

    def run(self, command: str, text: str = "") -> str:
        """Runs a command of the test's own, with `text` as its input."""
        done = subprocess.run(self.ssh("-T", command), input=text, capture_output=True, text=True)
        assert done.returncode == 0, f"{self.name}# {command}: {(done.stderr or done.stdout).strip()}"
        return done.stdout

    def type(self, command: str, dialogue: Dialogue = ()) -> str:
        """Types a command at a terminal. It must ask exactly these questions, and succeed. Returns what it shows."""
        say(f"{self.name}# {command}")
        terminal = [sys.executable, "tests/mail/terminal.py", *self.ssh("-tt", f"stty cols 120 rows 50; {command}")]
        shown: list[str] = []
        with subprocess.Popen(terminal, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as person:
            assert person.stdin and person.stdout
            person.stdin.writelines(f"{question}\t{answer}\n" for question, answer in dialogue)
            person.stdin.close()
            for written in person.stdout:
                # A line of progress is erased and drawn again and again.
                line = written.replace("\x1b[K", "").rstrip()
                if line and shown[-1:] != [line]:
                    say(f"  | {line}")
                    shown.append(line)
        assert person.returncode == 0, f"`{command}` has failed on {self.name}"
        return "\n".join(shown)

    def edit(self, command: str, text: str, dialogue: Dialogue) -> None:
        """Types a command that opens an editor, and saves `text` there."""
        self.run("cat >/tmp/edited", text)
        self.type(command, dialogue)


class House:
    """It needs a network namespace of its own, in which the test has the router's address."""

    def __init__(self, folder: Path, saved: Path | None) -> None:
        self.machines = {name: Machine(name, folder) for name in NUMBERS}
        self.disks = folder / "disks"
        if self.disks.exists():
            shutil.rmtree(self.disks)
        if saved:
            run("cp", "-r", saved, self.disks)
        else:
            self.disks.mkdir()
            run("mke2fs", "-q", "-t", "ext4", "-U", USB_UUID, self.disks / "usb", "4G")
        run("ip", "link", "set", "lo", "up")
        run("ip", "link", "add", "lan", "up", "address", "52:54:00:00:00:02", "type", "bridge", "mcast_snooping", "0")
        run("ip", "address", "add", f"{ROUTER}/24", "dev", "lan")
        for name in NUMBERS:
            run("ip", "tuntap", "add", name, "mode", "tap")
            run("ip", "link", "set", name, "master", "lan", "up")

    def running(self) -> list[Machine]:
        return [machine for machine in self.machines.values() if machine.is_on() and not machine.has_dead_disk]

    def switch_on(self, *names: str) -> None:
        for name in names:
            self.machines[name].switch_on()
        for name in names:
            soon(self.machines[name].boot_id)

    def cut_power(self) -> None:
        for machine in self.machines.values():
            if machine.is_on():
                machine.cut_power()

    def save(self, to: Path) -> None:
        """Copies all disks as of one moment, so that a start from them is one after a power cut."""
        for machine in self.running():
            machine.run("sync")
        processes = [machine.qemu for machine in self.running() if machine.qemu]
        for process in processes:
            process.send_signal(signal.SIGSTOP)
        run("cp", "-r", self.disks, to)
        for process in processes:
            process.send_signal(signal.SIGCONT)
