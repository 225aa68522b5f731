"""Reads the numbered steps of a runbook, and the commands in them."""

import re
import textwrap
import zlib
from dataclasses import dataclass
from pathlib import Path

OPERATIONS = Path(__file__).resolve().parents[2] / "docs/operations"
_BLOCK = re.compile(r"(?ms)^```(\w+)\n(.*?)^```$")
_ITEM = re.compile(r"(?m)^\d+\. (.*\n(?:(?: .*)?\n)*)")


@dataclass(frozen=True)
class Step:
    """One item of a numbered list, without its number and indentation."""

    text: str

    @property
    def script(self):
        """Its `sh` blocks, and the commands after a prompt in its sample output."""
        return "".join(
            block if language == "sh" else "".join(re.findall(r"(?m)^\$ (.*\n)", block))
            for language, block in _BLOCK.findall(self.text)
        )

    @property
    def prose(self):
        """The text as one line, without its blocks, markup and link targets."""
        text = re.sub(r"\[([^]]*)]\([^)]*\)", r"\1", _BLOCK.sub("", self.text))
        return " ".join(re.sub("[*`]", "", text).split())

    @property
    def checksum(self):
        """It ignores sample output, and what `prose` leaves out."""
        return f"{zlib.crc32((self.prose + self.script).encode()):08x}"


def section(page, heading):
    """Return the text of a page from `heading` to the next heading of any level."""
    text = page.read_text(encoding="utf-8")
    masked = _BLOCK.sub(lambda block: " " * len(block[0]), text)  # a shell's comment looks like a heading
    found = re.search(rf"(?ms)^#+ {re.escape(heading)}\n(.*?)(?=^#|\Z)", masked)
    assert found, f'{page.name} has no heading "{heading}"'
    return text[found.start(1) : found.end(1)]


def steps_in(text):
    """Return the items of the numbered list. Without such a list, each command is a step, and also its prose."""
    steps = []
    for item in _ITEM.findall(text):
        first, _, rest = item.partition("\n")
        # The first paragraph may be indented less than the blocks.
        continued, _, later = f"\n{rest}".partition("\n\n")
        steps.append(Step(f"{first}{continued}\n\n{textwrap.dedent(later)}"))
    return steps or [Step(f"{line}\n```sh\n{line}\n```") for line in Step(text).script.splitlines()]
