"""Reads commands and examples from the manual, so that a wrong page fails the test."""

import re
import subprocess
from pathlib import Path

# The commit of version 0.2.0, with which the year begins.
RELEASE = "0377839c"


class Section:
    """The text of a page from one heading to the next, in today's manual or in that of a commit."""

    def __init__(self, page: str, heading: str, commit: str | None = None) -> None:
        self.name = f"`{heading}` in docs/{page}"
        if commit:
            text = subprocess.check_output(["git", "show", f"{commit}:docs/{page}"], text=True)
        else:
            text = Path("docs", page).read_text()

        _, found, rest = text.partition(f"# {heading}\n")
        assert found, f"there is no {self.name}"
        self.text = rest.split("\n##")[0]
        self.prose = re.sub(r"```.*?```", "", self.text, flags=re.S)

    def lines(self) -> list[str]:
        """Its indented commands, without their prompts and comments."""
        return re.findall(r"^ {4,}(?:\w+# +)?(.+?)(?: +# .*)?$", self.prose, flags=re.M)

    def code(self, start: str) -> str:
        """The first indented command that starts so, or else the first such code within a sentence."""
        inline: list[str] = re.findall(r"`([^`]+)`", self.prose)
        found = [code for code in self.lines() + inline if code.startswith(start)]
        assert found, f"{self.name} does not name `{start}`"
        return found[0]

    def yaml(self) -> str:
        """Its first example of YAML."""
        found = re.search(r"```yaml\n(.*?)```", self.text, flags=re.S)
        assert found, f"{self.name} has no YAML"
        return found[1]
