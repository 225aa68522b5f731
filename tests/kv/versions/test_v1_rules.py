"""Version 1 entries keep their error texts when the code's texts change."""

import ast
import re
from pathlib import Path

import pytest

from raftkv.kv import execute, sessions, state_machine
from raftkv.kv.commands import sessions as session_commands
from raftkv.kv.commands import transactions
from raftkv.kv.replies import Failure
from raftkv.kv.sessions import Limits
from raftkv.kv.versions import v1_rules
from tests.kv.driver import Driver

SESSION = "ab" * 16

V1_TEXTS = """\
BITOP would combine more than {} bytes
DUMP found more than {} bytes; read the value in parts
HMGET found more than {} bytes of values; ask for fewer fields
LCS takes too long: the product of the lengths of the two strings may be at most {}
MGET found more than {} bytes of values; ask for fewer keys
SORT found more than {} bytes; use LIMIT
commands of sessions cannot be part of another command
idle times are not kept
internal error; the command had no effect
key is longer than {} bytes
more than {} bytes were drawn; ask for less
pattern is longer than {} bytes
the client was told before that there was nothing
the command before this one has not been applied in its session; this one had no effect
the command was executed, but not answered: the replies to one transaction have {} bytes at most
the command would visit more than {} elements; ask for less
the command would visit or move more elements than one write may: it takes more than {} steps
the commands of this transaction cannot be read; it had no effect
the keys cannot be visited inside of a transaction
the number of keys cannot be told inside of a transaction
the size of a chord is no number
the string would have {} bytes; no command makes one longer than {} bytes
the value has more elements than one command may write
the value is compressed in too many pieces; set rdbcompression to no where it is dumped
the value is longer than one command may write
this command was applied before; its reply is no longer kept
this is not one write; it had no effect
this script is known with windows of some seconds only
this script is known with {} entries at a time only
this script is not known here; upgrade raftkv on every node before it is used
this session is not known, or no more; the command had no effect
{} is longer than {} bytes
""".splitlines()
"""raftkv's own errors that can arise while a version 1 entry is applied. Never edit this list."""


def source_texts():
    """Every string in the state machine's source, with `{}` for the parts that vary."""
    paths = [path for path in Path(state_machine.__file__).parent.rglob("*.py") if path != Path(v1_rules.__file__)]
    nodes = [node for path in paths for node in ast.walk(ast.parse(path.read_text()))]
    joined = {"".join(part.value if isinstance(part, ast.Constant) else "{}" for part in node.values)
              for node in nodes if isinstance(node, ast.JoinedStr)}  # fmt: skip
    return joined | {node.value for node in nodes if isinstance(node, ast.Constant) and isinstance(node.value, str)}


@pytest.mark.long
def test_every_reworded_error_has_its_row():
    """A version 1 text is still in the source, or a row leads to it from a text that is."""
    texts = source_texts()
    rows = [[re.sub(r"{\w+}", "{}", text) for text in row] for row in v1_rules.ERROR_TEXTS]
    assert [current for current, _ in rows if current not in texts] == []
    assert [text for text in V1_TEXTS if text not in texts and text not in [old for _, old in rows]] == []


def test_varying_parts_and_script_locations_are_kept():
    """A script appends where the error arose."""
    suffix = f" script: {'0' * 40}, on @user_script:7."
    for current, old in v1_rules.ERROR_TEXTS:
        parts = {name: str(number) for number, name in enumerate(re.findall(r"{(\w+)}", current))}
        assert v1_rules.frozen_error(Failure("ERR", current.format_map(parts) + suffix)) == Failure(
            "ERR", old.format_map(parts) + suffix
        )


def history(version):
    """The replies and the digest after errors in every place that stores them."""
    driver = Driver(limits=Limits(replies_bytes=300, reply_bytes=200), version=version)
    requests = [
        f"raftkv.once {SESSION} 1 0 incr n",
        f"raftkv.session {SESSION}",
        f"raftkv.once {SESSION} 2 0 incr n",
        "set long " + "x" * 400,
        *[f"raftkv.once {SESSION} 1 0 getex long"] * 2,
        "raftkv.exec 0 2 get long 2 get long",
        *[f"raftkv.once {SESSION} 2 0 raftkv.exec 0 2 get long 2 get long"] * 2,
    ]
    return [driver.write(request) for request in requests], driver.machine.digest


@pytest.mark.parametrize("version", [1, 2])
def test_rewording_needs_only_rows(monkeypatch, version):
    """After errors are reworded and their rows added, only version 2 entries give other replies and another digest."""
    monkeypatch.setattr(transactions, "MAX_REPLY_BYTES", 100)
    before = history(version)
    rows = list(v1_rules.ERROR_TEXTS)
    for name in ("NO_SESSION", "GAP", "REPLY_LOST", "FORGOTTEN", "REPLY_OMITTED"):
        modules = [
            each for each in (execute, state_machine, session_commands, sessions, transactions) if hasattr(each, name)
        ]
        old = getattr(modules[0], name)
        rows.insert(0, (f"reworded {name}", v1_rules.frozen_error(old).message))
        for module in modules:
            monkeypatch.setattr(module, name, Failure(old.code, f"reworded {name}"))
    monkeypatch.setattr(v1_rules, "ERROR_TEXTS", tuple(rows))
    after = history(version)
    assert (after[0] == before[0], after[1] == before[1]) == (version == 1, version == 1)
