"""The shell's help and the manual each have a copy of the syntax of the `RAFTKV.*` commands, in their own notation."""

import re

from raftkv_cli.shell.syntax import SYNTAX
from tests.documents.pages import REFERENCE


def keywords(syntax):
    return set(re.findall(r"\b[A-Z][A-Z0-9]+\b", syntax))


def documented_keywords():
    """Return the keywords of each command on the page, including those of the terms that it uses, such as `range`."""
    page = (REFERENCE / "raftkv-commands.md").read_text(encoding="utf-8")
    blocks = "".join(re.findall(r"(?ms)^```text\n(.*?)^```", page))
    without_replies = re.sub(r"(?m)(?<=[^:\s]) {3,}.*", "", blocks)
    lines = re.sub(r"\n +", " ", without_replies).splitlines()
    terms = dict(line.split(":", 1) for line in lines if re.match(r"[a-z]+:", line))
    return {
        line.split()[0].lower(): keywords(re.sub(r"\w+", lambda word: terms.get(word[0], word[0]), line))
        for line in lines
        if line.startswith("RAFTKV.")
    }


def test_the_shell_and_the_manual_give_each_command_the_same_keywords():
    in_shell = {name: keywords(syntax) for name, syntax in SYNTAX.items() if name.startswith("raftkv.")}
    in_manual = documented_keywords()
    assert in_shell
    assert in_shell == {name: in_manual.get(name) for name in in_shell}
