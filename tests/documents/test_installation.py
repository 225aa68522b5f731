"""Install commands work, and the package claims only the platform that is tested.

The project is in no package index, so installing it by name would fetch someone else's package.
"""

import configparser
import re
import shlex
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]
_PLACES = ("README.md", "CONTRIBUTING.md", "docs", "deploy", "examples", "raftkv", "cli", "benchmarks")
_COMMAND = re.compile(r"\b(?:pip3?|pipx|uv tool) install ([^`\"\n#]+)|\b(?:uv|poetry) add ([^`\"\n#]+)")
_SETUP = configparser.ConfigParser()
_SETUP.read(ROOT / "setup.cfg")


def _requirements():
    """Yield each requirement of each install command in the manual and in messages, with its file."""
    for place in _PLACES:
        for path in (ROOT / place, *(ROOT / place).rglob("*")):
            if path.suffix in (".md", ".py", ".yaml", ".yml", ".service"):
                for found in _COMMAND.finditer(path.read_text(encoding="utf-8")):
                    words = shlex.split(re.sub(r"\{.*|--python \S+", "", found[1] or found[2]))  # no computed names
                    yield from ((word, path) for word in words if not word.startswith("-"))


@pytest.mark.long
def test_install_commands_name_the_checkout_or_a_declared_dependency():
    """And every extra that they name exists."""
    extras = _SETUP["options.extras_require"]
    declared = {line.split()[0].lower() for lines in extras.values() for line in lines.strip().splitlines()}
    found = list(_requirements())
    assert len(found) > 10
    for requirement, path in found:
        name, _, wanted = requirement.removesuffix("]").partition("[")
        assert name in {"/path/to/raftkv", "../raftkv-old", ".", *declared}, f"{path} installs {requirement}"
        assert set(filter(None, wanted.split(","))) <= set(extras), f"{path} installs {requirement}"


def test_the_package_claims_only_linux():
    """No test runs anywhere else."""
    assert re.findall("Operating System :: (.*)", _SETUP["metadata"]["classifiers"]) == ["POSIX :: Linux"]
