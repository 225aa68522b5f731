"""`raftkv verify machine` finds differences between replicas and shrinks the sequence that causes them."""

import json
import sys

import pytest
from click.testing import CliRunner, Result

from raftkv_cli.main import main
from raftkv_cli.verify import machine_replicas

MACHINES = "tests.objects.machines"


def run(kind: str, *arguments: str) -> Result:
    """What it does with a class of the tests."""
    return CliRunner().invoke(main, ["verify", "machine", f"{MACHINES}:{kind}", *arguments])


@pytest.mark.long
@pytest.mark.exhaustive
def test_a_machine_that_is_right_stays_the_same() -> None:
    """With all versions of its commands, exceptions among them, and checkpoints; the output says how often each was called."""
    result = run("NewBank", "--sequences", "40", "--json")
    assert result.exit_code == 0, result.output
    encoded = json.loads(result.output)
    assert (encoded["found"], encoded["sequences"]) == (None, 40)
    calls = {(one["name"], one["version"]): one for one in encoded["calls"]}
    assert set(calls) == {("deposit", 1), ("deposit", 2), ("accounts_of", 1), ("end", 1)}
    assert all(one["called"] >= one["returned"] > 0 for one in calls.values())
    assert calls["accounts_of", 1]["called"] > calls["accounts_of", 1]["returned"], "no call raised anything"


@pytest.mark.long
def test_a_machine_without_commands_has_not_passed() -> None:
    """Forgetting to mark the methods gives an error instead of a pass."""
    result = run("Unmarked", "--sequences", "3")
    assert result.exit_code == 2
    assert ":Unmarked has no commands or queries" in result.output


@pytest.mark.long
@pytest.mark.parametrize(
    ("kind", "what", "steps"),
    [
        ("Aliases", "ValueError('one list is in two places", ["act()", "(replica"]),
        ("Chance", "the replicas differ: the state became", ["act()"]),
        ("Clock", "the replicas differ: it returned", ["act()"]),
        ("Hidden", "changes calls, which is not a field", ["act()", "(replica"]),
        ("Identity", "the replicas differ: it returned", ["act()"]),
        ("Order", "the replicas differ: it returned", ["join(names=[", "act()"]),
        ("Seconds", "the replicas differ: the state became", ["act()"]),
        ("Today", "the replicas differ: it returned", ["act()"]),
        ("Unsaved", "the state cannot be saved", ["act()"]),
        ("Writing", "a query has changed the state", ["act()"]),
    ],
)
@pytest.mark.sample(3)
def test_each_mistake_is_found_with_its_shortest_sequence(kind: str, what: str, steps: list[str]) -> None:
    """The exit code is 1, and the output has the seed."""
    result = run(kind, "--seed", "7", "--sequences", "100")
    assert result.exit_code == 1, result.output
    assert what in result.output.splitlines()[0]
    shown = [line.strip() for line in result.output.partition("found:\n")[2].partition("\n\n")[0].splitlines()]
    assert [line[: len(step)] for line, step in zip(shown, steps, strict=True)] == steps
    assert f"raftkv verify machine {MACHINES}:{kind} --seed 7 --sequences 100" in result.output


@pytest.mark.parametrize(
    ("kind", "what"), [("Endless", "did not finish the calls within 1 s"), ("Deadly", "a replica process has exited")]
)
@pytest.mark.long
def test_a_machine_that_does_not_answer_is_shown_with_what_it_was_asked(
    kind: str, what: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The sequence of calls is reported without shrinking."""
    monkeypatch.setattr(machine_replicas, "_ANSWER_SECONDS", 1.0)
    result = run(kind)
    assert result.exit_code == 1, result.output
    assert what in result.output.splitlines()[0]
    assert "    act()\n" in result.output


def test_target_that_is_not_a_machine_is_refused() -> None:
    """With exit code 2, and a message that names it."""
    for kind, message in (
        ("Account", "is not a subclass of raftkv.Machine"),
        ("Nobody", "is not the MODULE:CLASS of a machine"),
    ):
        result = run(kind)
        assert result.exit_code == 2
        assert message in result.output


def test_without_hypothesis_it_says_how_to_get_it(monkeypatch: pytest.MonkeyPatch) -> None:
    """It is in an extra, and nothing else of the command line needs it."""
    for module in ("raftkv_cli.verify.machine_search", "raftkv_cli.verify.machine_strategies"):
        monkeypatch.delitem(sys.modules, module, raising=False)
    monkeypatch.setitem(sys.modules, "hypothesis", None)
    result = run("Bank")
    assert result.exit_code == 2
    assert "pip install hypothesis" in result.output
