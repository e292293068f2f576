"""The door to the home's jobs, for its commands, its radiators and those of friends.

After the greeting a caller sends one line of JSON, and gets one with `ok` or `error`. Files or a worker's line may
follow. `supervisor/api/src/jobs.rs` has the types.
"""

import errno
import hmac
import json
import os
import platform
import shutil
import signal
import socket
import socketserver
import struct
import subprocess
import sys
import threading
import time
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import jobs_store as store
from jobs_store import Json

PORT = 7747
GREETING = b"thermidor-jobs 1\n"
TOKEN = Path("/etc/thermidor/current/token")
LINE_MAX = 32 << 20
# A radiator that has not asked for so long is gone, s.
SILENCE_MAX = 40
# A job is refused if it would leave less than this for results, bytes.
ROOM_MIN = 16 << 20
FULL = "the volume of jobs is full: remove a job with `thermidor job rm`, or raise its `size:` with `thermidor edit`"
NEVER = -float("inf")
FOR_WORKERS = {"offer", "image", "work", "spent"}


class RefusedError(Exception):
    pass


@dataclass
class Worker:
    """A radiator with sandboxes of a job."""

    heard: float = field(default_factory=time.monotonic)
    is_paused: bool = False
    lines: set[socket.socket] = field(default_factory=set)


class Job:
    def __init__(self, folder: Path) -> None:
        self.folder, self.number = folder, int(folder.name)
        self.spec: Json = json.loads((folder / "job.json").read_text(encoding="utf-8"))
        energy = folder / "energy.json"
        self.energy: Json = json.loads(energy.read_text()) if energy.exists() else {"wh": 0.0, "core_s": 0.0}
        self.workers: dict[str, Worker] = {}
        self.manager: subprocess.Popen[str] | None = None
        self.port, self.running = 0, 0
        # When a radiator last found all its tasks taken, and when one got an image that it has not yet run.
        self.wanted_at = self.image_sent_at = NEVER
        # Whether it has been too large for a radiator, and whether one has been large enough.
        self.has_misfit = self.has_fit = False
        # The free bytes with which its results did not fit.
        self.stuck_at: int | None = None
        self.has_crashed = False

    def lacks_space(self) -> bool:
        return self.stuck_at is not None and shutil.disk_usage(self.folder).free < self.stuck_at + ROOM_MIN

    def is_working(self) -> bool:
        return any(worker.lines and not worker.is_paused for worker in self.workers.values())

    def unfinished(self) -> int:
        return len(self.spec["tasks"]) - sum(map(len, store.outcomes(self.folder)))

    def disk_bytes(self) -> int:
        """For its first task. A radiator has the image twice while it takes it."""
        return int(self.spec["disk_bytes"] + 2 * self.spec["image_bytes"])

    def waiting(self) -> int:
        return max(self.unfinished() - self.running, 0)

    def start_manager(self) -> None:
        if self.manager:
            return
        if self.lacks_space():
            raise RefusedError(FULL)
        user = store.FIRST_USER + self.number
        command = [sys.executable, "-B", str(Path(__file__).with_name("jobs_manager.py")), str(self.folder)]
        pipe, joined = subprocess.PIPE, subprocess.STDOUT
        manager = subprocess.Popen(
            command, stdin=pipe, stdout=pipe, stderr=joined, errors="replace", user=user, group=user, extra_groups=[]
        )
        if not (port := manager.stdout.readline() if manager.stdout else "").strip().isdecimal():
            print(port, end="")
            self.follow(manager)
            raise RefusedError(f"the manager of job {self.number} can't start: `thermidor logs jobs` says why")
        self.manager, self.port = manager, int(port)
        threading.Thread(target=self.follow, args=[manager], daemon=True).start()

    def follow(self, manager: subprocess.Popen[str]) -> None:
        is_full = False
        for line in manager.stdout or []:
            if line.strip().isdecimal():
                self.running = int(line)
            elif "]wq: Could not receive file" in line and "not enough disk space" in line:
                is_full = True
                manager.kill()
            elif "]wq: " not in line:
                print(line, end="")
        is_full |= manager.wait() == store.NO_SPACE
        with lock:
            self.manager, self.running = None, 0
            self.has_crashed = manager.returncode != 0 and not is_full
            self.stuck_at = shutil.disk_usage(store.ROOT).free if is_full else None
            if self.number in jobs and not self.unfinished():
                store.drop_inputs(self.folder)

    def waits_for(self) -> str:
        spec = self.spec
        if self.lacks_space():
            return f"space, because {FULL}"
        if self.is_working():
            return ""
        if self.has_crashed and not self.manager:
            return "its manager, which has failed: `thermidor logs jobs` says why"
        if any(worker.lines for worker in self.workers.values()):
            return "a radiator that is within its limits" if spec["anyway"] else "a colder room"
        if is_recent(self.image_sent_at):
            return "a radiator to unpack its image"
        fits_nowhere = self.has_misfit and not self.has_fit
        alike = [job for job in jobs.values() if job.spec["anyway"] == spec["anyway"] and not fits_nowhere]
        if ahead := [job.number for job in alike if job.is_working() and not job.is_only_at_friends()]:
            return f"job {min(ahead)}"
        wanted = "a radiator that is free" if spec["anyway"] else "a radiator that wants heat"
        if fits_nowhere:
            needs = f"{spec['memory_bytes'] >> 20} MiB of memory and {self.disk_bytes() >> 20} MiB of disk"
            wanted += f", is {spec['architecture']}, and has {needs} for a task; none so far has"
        silent = [friend for friend in spec["at"] if not is_recent(friends_asked.get(friend, NEVER))]
        return wanted + "".join(f"; {friend} is not asking for work" for friend in silent)

    def is_only_at_friends(self) -> bool:
        return all("/" in name for name, worker in self.workers.items() if worker.lines)

    def line(self) -> Json:
        done, failed = store.outcomes(self.folder)
        is_over = len(done) + len(failed) >= len(self.spec["tasks"])
        failure = ""
        if first := [task for task in sorted(failed) if task < len(self.spec["tasks"])]:
            with store.open_result(self.folder, f"{first[0]}.failed") as why:
                failure = f"task {self.spec['tasks'][first[0]]}: {why.read(400).decode(errors='replace')}"
        return {
            "number": self.number,
            "id": self.spec["id"],
            "image": self.spec["image"],
            "tasks": len(self.spec["tasks"]),
            "done": len(done),
            "failed": len(failed),
            "running": self.running,
            "on": sorted(name for name, worker in self.workers.items() if worker.lines),
            "waits_for": "" if is_over else self.waits_for(),
            "failure": failure,
            "energy": self.energy,
        }


lock = threading.RLock()
jobs: dict[int, Job] = {}
# When each friend was last heard of.
friends_asked: dict[str, float] = {}


def is_recent(moment: float) -> bool:
    return time.monotonic() - moment < SILENCE_MAX


def hang_up(line: socket.socket) -> None:
    with suppress(OSError):
        line.shutdown(socket.SHUT_RDWR)


def drop_silent_workers() -> None:
    """A radiator without power closes nothing, and Work Queue would wait for its tasks."""
    while True:
        time.sleep(2)
        with lock:
            for job in jobs.values():
                for name in [name for name, worker in job.workers.items() if not is_recent(worker.heard)]:
                    for line in job.workers.pop(name).lines:
                        hang_up(line)


class Caller(socketserver.StreamRequestHandler):
    timeout = 30
    disable_nagle_algorithm = True
    friend: str | None = None

    def handle(self) -> None:
        with suppress(ConnectionError, TimeoutError):
            self.wfile.write(GREETING)
            token = self.rfile.readline(200).strip()
            if not token or not hmac.compare_digest(token, TOKEN.read_bytes().strip()):
                return
            self.connection.settimeout(600)
            self.friend, ask = json.loads(self.rfile.readline(LINE_MAX))
            if self.friend:
                friends_asked[self.friend] = time.monotonic()
            try:
                if self.friend and ask["kind"] not in FOR_WORKERS:
                    raise RefusedError("a friend may only work on jobs")
                getattr(self, f"on_{ask['kind']}")(ask)
            except RefusedError as why:
                self.send({"error": str(why)})

    def send(self, value: Json) -> None:
        self.wfile.write(json.dumps(value).encode() + b"\n")

    def answer(self, value: Any = None) -> None:
        self.send({"ok": value})

    def job(self, ask: Json) -> Job:
        job = jobs.get(ask["job"])
        if not job or (self.friend and self.friend not in job.spec["at"]):
            raise RefusedError(f"there is no job {ask['job']}: `thermidor job ls` lists all jobs")
        return job

    def worker(self, job: Job, ask: Json) -> Worker:
        name = f"{self.friend}/{ask['worker']}" if self.friend else ask["worker"]
        worker = job.workers.setdefault(name, Worker())
        worker.heard = time.monotonic()
        return worker

    def read(self, size: int) -> bytes:
        data = self.rfile.read(size)
        if len(data) < size:
            raise ConnectionResetError
        return data

    def receive(self, path: Path) -> None:
        """A file comes in pieces, each after its length. The last is empty."""
        with path.open("wb") as file:
            while size := struct.unpack(">I", self.read(4))[0]:
                if shutil.disk_usage(path).free < size + ROOM_MIN:
                    raise OSError(errno.ENOSPC, FULL)
                file.write(self.read(size))

    def on_submit(self, ask: Json) -> None:
        if ask["spec"]["architecture"] != platform.machine():
            raise RefusedError(f"jobs is on an {platform.machine()} radiator: run this command on one of those")
        self.answer()
        try:
            staged = store.stage(ask["spec"], self.receive)
        except OSError as why:
            if why.errno != errno.ENOSPC:
                raise
            self.send({"error": FULL})
            # Closing with unread data would discard the answer.
            while self.rfile.read(1 << 20):
                pass
            return
        with lock:
            job = Job(store.publish(staged))
            jobs[job.number] = job
        self.answer(job.number)

    def on_list(self, _ask: Json) -> None:
        with lock:
            lines = [job.line() for _, job in sorted(jobs.items())]
        self.answer(lines)

    def send_files(self, job: Job, kind: str, names: set[str]) -> None:
        """The results or logs of these tasks, each after a line with its name and size."""
        self.answer()
        for task, name in enumerate(job.spec["tasks"]):
            if name in names:
                with suppress(FileNotFoundError, IsADirectoryError), store.open_result(job.folder, f"{task}.{kind}") as file:
                    size = os.fstat(file.fileno()).st_size
                    self.answer({"task": name, "bytes": size})
                    if size:
                        self.connection.sendfile(file, 0, size)
        self.answer()

    def on_results(self, ask: Json) -> None:
        job = self.job(ask)
        self.send_files(job, "tar", set(job.spec["tasks"]) - set(ask["except"]))

    def on_logs(self, ask: Json) -> None:
        job = self.job(ask)
        if ask["task"] is not None and ask["task"] not in job.spec["tasks"]:
            raise RefusedError(f"job {job.number} has no task {ask['task']}")
        self.send_files(job, "log", set(job.spec["tasks"]) if ask["task"] is None else {ask["task"]})

    def on_remove(self, ask: Json) -> None:
        with lock:
            job = jobs.pop(self.job(ask).number)
            if manager := job.manager:
                manager.kill()
                manager.wait()
        store.remove(job.folder)
        self.answer()

    def on_offer(self, ask: Json) -> None:
        """The oldest job that has a task for this radiator."""
        offer = None
        with lock:
            for _, job in sorted(jobs.items()):
                spec = job.spec
                is_meant = self.friend in spec["at"] if self.friend else spec["anyway"] == ask["anyway"]
                if not is_meant or job.lacks_space() or not (job.folder / "image.tar").exists():
                    continue
                fits = spec["memory_bytes"] <= ask["memory_bytes"] and job.disk_bytes() <= ask["disk_bytes"]
                if not fits or spec["architecture"] != ask["architecture"]:
                    job.has_misfit = True
                    continue
                job.has_fit = True
                if waiting := job.waiting():
                    needs = {key: spec[key] for key in ("id", "cpus", "memory_bytes", "disk_bytes", "image_bytes")}
                    offer = {"job": job.number, "waiting": waiting, **needs}
                    break
                job.wanted_at = time.monotonic()
        self.answer(offer)

    def on_image(self, ask: Json) -> None:
        job = self.job(ask)
        job.image_sent_at = time.monotonic()
        paths = [job.folder / name for name in ("image.tar", "kit.tar")]
        try:
            with paths[0].open("rb") as image, paths[1].open("rb") as kit:
                self.answer()
                for file in image, kit:
                    self.connection.sendfile(file)
        except FileNotFoundError as why:
            raise RefusedError(f"job {ask['job']} has ended") from why

    def on_spent(self, ask: Json) -> None:
        with lock:
            job = self.job(ask)
            self.worker(job, ask).is_paused = ask["is_paused"]
            if any(ask["energy"].values()):
                job.energy = {key: value + ask["energy"][key] for key, value in job.energy.items()}
                try:
                    store.write(job.folder / "energy.json", json.dumps(job.energy))
                except OSError as why:
                    print(f"can't save the energy of job {job.number}: {why}")
            if job.manager and job.manager.stdin:
                job.manager.stdin.writelines(f"{json.dumps(crash)}\n" for crash in ask["crashes"])
                job.manager.stdin.flush()
            news = {"waiting": job.waiting(), "is_wanted_elsewhere": is_recent(job.wanted_at)}
        self.answer(news)

    def on_work(self, ask: Json) -> None:
        """Joins a sandbox to the job's manager."""
        with lock:
            job = self.job(ask)
            if not job.unfinished():
                raise RefusedError(f"job {job.number} has ended")
            job.image_sent_at = NEVER
            job.start_manager()
            manager = socket.create_connection(("127.0.0.1", job.port))
            lines = self.worker(job, ask).lines
            lines |= {manager, self.connection}
        manager.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.connection.settimeout(None)

        def copy(source: socket.socket, target: socket.socket) -> None:
            with suppress(OSError):
                while data := source.recv(1 << 18):
                    target.sendall(data)
            hang_up(source)
            hang_up(target)

        try:
            self.answer()
            back = threading.Thread(target=copy, args=[manager, self.connection], daemon=True)
            back.start()
            copy(self.connection, manager)
            back.join()
        finally:
            with lock:
                lines -= {manager, self.connection}
            manager.close()


class Server(socketserver.ThreadingTCPServer):
    allow_reuse_address = daemon_threads = True
    request_queue_size = 128


if __name__ == "__main__":
    # Nothing is lost by that: a task without a result runs again.
    signal.signal(signal.SIGTERM, lambda *_: os._exit(0))
    jobs.update({int(folder.name): Job(folder) for folder in store.all_folders()})
    threading.Thread(target=drop_silent_workers, daemon=True).start()
    Server(("", PORT), Caller).serve_forever()
