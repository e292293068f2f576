"""Runs a command at a pseudo-terminal, and prints what a person would see: terminal.py COMMAND...

Each line of standard input has the end of a question, a tab, and what is typed as soon as that is shown.
"""

import errno
import os
import pty
import select
import subprocess
import sys
import termios

# A command that is silent for this long after a question is taken to wait for an answer.
QUESTION_S = 30

dialogue = [line.rstrip("\n").split("\t") for line in sys.stdin]
screen, terminal = pty.openpty()
command = subprocess.Popen(sys.argv[1:], stdin=terminal, stdout=terminal, stderr=terminal)
os.close(terminal)
shown = b""
while True:
    may_ask = shown.endswith((b": ", b"] "))
    if not select.select([screen], [], [], QUESTION_S if may_ask else None)[0]:
        command.terminate()
        sys.exit(f"the last question was not expected; still to come: {[question for question, _ in dialogue]}")
    try:
        more = os.read(screen, 4096)
    except OSError as error:
        # The command has closed the terminal.
        if error.errno != errno.EIO:
            raise
        break
    shown += more
    if dialogue and shown.endswith(dialogue[0][0].encode()):
        os.write(screen, dialogue.pop(0)[1].encode() + b"\n")
        shown = b""
    os.write(sys.stdout.fileno(), more)

assert command.wait() == 0, f"it ended with {command.returncode}"
assert not dialogue, f"it never asked: {[question for question, _ in dialogue]}"
assert termios.tcgetattr(screen)[3] & termios.ECHO, "the terminal no longer shows what is typed"
