"""Work Queue's manager for the job in a folder. It submits the tasks that have no outcome yet, and ends when all have.

It prints its port, and then the number of running tasks whenever that changes, among Work Queue's log. Each line of its
input names a task whose sandbox has crashed, and why.
"""

import errno
import json
import os
import queue
import resource
import shlex
import shutil
import sys
import threading
from collections import Counter
from pathlib import Path

import ndcctools.work_queue as wq
from jobs_store import NO_SPACE, outcomes, put_in_place, write

TRIES = 3
# Work Queue looks at every waiting task for each one that it sends.
SUBMITTED_MAX = 128
LOG_MAX = 70_000
KILLED = 137
NO_MEMORY = "it has run out of memory: raise --memory"


class Manager:
    def __init__(self, folder: Path) -> None:
        self.folder, self.results = folder, folder / "results"
        self.spec = json.loads((folder / "job.json").read_text(encoding="utf-8"))
        self.incoming = self.results / "incoming"
        shutil.rmtree(self.incoming, ignore_errors=True)
        self.incoming.mkdir()
        ended = set().union(*outcomes(folder))
        self.left = [task for task in reversed(range(len(self.spec["tasks"]))) if task not in ended]
        self.submitted: dict[int, int] = {}
        self.failures: Counter[int] = Counter()
        self.queue = wq.WorkQueue(port=0)
        self.queue.specify_password(self.spec["id"])
        # A worker in a warm room hardly runs, and a friend's line is slow. The server notices who has gone.
        self.queue.specify_keepalive_interval(0)
        for name in "short-timeout", "long-timeout":
            self.queue.tune(name, 600)
        self.queue.tune("min-transfer-timeout", 86400)

    def submit(self, number: int) -> None:
        name = self.spec["tasks"][number]
        # Only hexadecimal digits pass through Work Queue.
        escaped = "".join(f"\\x{byte:02x}" for byte in name.encode())
        task = wq.Task(f'/.thermidor/task {number} "$(/.thermidor/busybox printf {shlex.quote(escaped)})"')
        task.specify_tag(str(number))
        if self.spec["has_shared_input"]:
            task.specify_input_file(str(self.folder / "inputs/shared.tar"), "shared.tar", cache=True)
        if self.spec["has_own_inputs"]:
            task.specify_input_file(str(self.folder / f"inputs/{number}.tar"), "own.tar", cache=False)
        task.specify_output_file(str(self.incoming / str(number)), "result.tar", cache=False)
        self.submitted[number] = self.queue.submit(task)

    def fail(self, number: int, why: str) -> None:
        self.failures[number] += 1
        if self.failures[number] < TRIES:
            self.left.append(number)
        else:
            write(self.results / f"{number}.failed", why)

    def finish(self, task: wq.Task) -> None:
        number, code = int(task.tag), task.return_status
        del self.submitted[number]
        part, log = self.incoming / str(number), (task.output or "")[-LOG_MAX:]
        is_done = task.result == wq.WORK_QUEUE_RESULT_SUCCESS and code == 0 and part.is_file()
        if not is_done:
            shutil.rmtree(part) if part.is_dir() else part.unlink(missing_ok=True)
        if log:
            (self.results / f"{number}.log").write_text(log, encoding="utf-8", errors="replace")
        if is_done:
            put_in_place(part, self.results / f"{number}.tar")
        elif code == KILLED:
            self.fail(number, f"it was killed, which usually means that {NO_MEMORY}")
        elif code > 0:
            last = log.strip().rpartition("\n")[2][-200:]
            self.fail(number, f"it has exited with code {code}" + (f": {last}" if last else ""))
        else:
            self.fail(number, f"its result has not arrived ({task.result_str})")

    def note_crash(self, line: str) -> None:
        number, is_out_of_memory = json.loads(line)
        if number in self.submitted:
            self.queue.cancel_by_taskid(self.submitted.pop(number))
            self.fail(number, NO_MEMORY if is_out_of_memory else "its sandbox has crashed")

    def run(self) -> None:
        crashes: queue.SimpleQueue[str] = queue.SimpleQueue()

        def listen() -> None:
            for line in sys.stdin:
                crashes.put(line)

        threading.Thread(target=listen, daemon=True).start()
        print(self.queue.port, flush=True)
        # Work Queue takes a full disk for a fault of the worker, tries for ever, and says so only in this log.
        wq.cctools_debug_flags_set("wq")
        running = 0
        while self.left or self.submitted:
            while self.left and len(self.submitted) < SUBMITTED_MAX:
                self.submit(self.left.pop())
            if task := self.queue.wait(1):
                self.finish(task)
            while not crashes.empty():
                self.note_crash(crashes.get())
            if running != (running := self.queue.stats.tasks_on_workers):
                print(f"{running}\n", end="", flush=True)


if __name__ == "__main__":
    # A worker decides how much it sends.
    resource.setrlimit(resource.RLIMIT_DATA, (1 << 30, 1 << 30))
    try:
        Manager(Path(sys.argv[1])).run()
    except OSError as why:
        if why.errno != errno.ENOSPC:
            raise
        os._exit(NO_SPACE)
    os._exit(0)
