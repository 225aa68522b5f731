"""The command lines that a rewind prints do what they say when they are pasted, and --key selects the key meant."""

import shlex

import pytest
from click.testing import CliRunner

import raftkv
from raftkv.admin.history.outcomes import SHOWN
from raftkv.fs import FileSystem
from raftkv_cli.main import main
from tests.admin.history.commands import run, writes
from tests.admin.history.values import content, execute, mistake
from tests.objects.conftest import eventually, node_at

pytestmark = [pytest.mark.usefixtures("own_logging"), pytest.mark.long]


@pytest.fixture
def node():
    with node_at(None) as running:
        yield running


def printed_commands(line, **variables):
    """Run `line`, and return the commands that it prints."""
    result = CliRunner().invoke(main, shlex.split(line)[1:], env=variables, catch_exceptions=False)
    assert result.exit_code == 0, result.output
    return [line for line in result.output.splitlines() if line.startswith("  raftkv ")]


def next_command(line, **variables):
    return printed_commands(line, **variables)[-1]


@pytest.mark.parametrize("options", ["--undo {}", "--before {} --key 'user*'"])
def test_the_reversal_of_a_rewind_changes_only_its_keys(node, options):
    with raftkv.connect(node.url, db=1) as other:
        node.client.set("user*", "old")
        other.set("user:1", "old")
        position = mistake(node, "FLUSHALL")
        reversal = printed_commands(f"raftkv rewind {options.format(position)} --yes", RAFTKV_SERVER=node.url)
        node.client.set("user:1", "later")
        other.set("user*", "later")
        for line in reversal:
            next_command(next_command(line))
        assert node.client.mget("user*", "user:1") == [None, b"later"]
        assert other.mget("user*", "user:1") == [b"later", None]


def test_the_reversal_of_a_rewind_keeps_later_files_in_its_directory(node):
    files = FileSystem(node.client)
    files.makedirs("/models")
    files.pipe_file("/models/old", b"old")
    position = mistake(node, "FLUSHALL")
    reversal = next_command(f"raftkv rewind --undo {position} --yes", RAFTKV_SERVER=node.url)
    files.pipe_file("/models/later", b"later")
    run(node, *shlex.split(reversal)[1:], "--yes", exit_code=4)
    assert list(files.cat("/models/*").values()) == [b"later"]


@pytest.mark.parametrize("keys", [["a", "b\0"], [f"k{number}" for number in range(SHOWN + 1)]], ids=["NUL", "many"])
def test_no_reversal_is_printed_if_it_cannot_name_every_key(node, keys):
    node.client.mset(dict.fromkeys(keys, "old"))
    position = mistake(node, "FLUSHALL")
    assert printed_commands(f"raftkv rewind --undo {position} --yes", RAFTKV_SERVER=node.url) == []
    assert node.client.dbsize() == len(keys)


def test_the_preview_of_a_time_names_its_position_keys_and_cluster(node):
    """So does the line that undoes the rewind."""
    execute(node.client, "MSET price 100 other 100")
    then = writes(node)[-1]["time"]

    def clock_has_advanced():
        node.client.incr("tick")
        return writes(node)[-1]["time"] > then

    eventually(clock_has_advanced)
    execute(node.client, "MSET price 0 other 0")
    apply = next_command(f"raftkv rewind --to '{then}' --key 'p*'", RAFTKV_SERVER=node.url)
    assert apply.partition("--to ")[2].split()[0].isdecimal()
    reverse = next_command(apply)
    assert node.client.mget("price", "other") == [b"100", b"0"]
    execute(node.client, "SET later 1")
    next_command(next_command(reverse))
    assert node.client.mget("price", "later") == [b"0", b"1"]


@pytest.mark.parametrize("key", ["cart[7]", "cart?", "c*", "cart\\7", "--yes"])
def test_the_printed_line_brings_back_only_the_key_that_was_removed_again(node, key):
    """Other keys and other databases keep their later writes."""
    with raftkv.connect(node.url, db=1) as other:
        other.set(key, "old")
        execute(node.client, f"MSET {key} old cart7 old")
        position = mistake(node, "FLUSHALL")
        execute(node.client, f"DEL {key}; SET cart7 old")
        other.set(key, "old")
        preview = next_command(f"raftkv rewind --undo {position} --yes", RAFTKV_SERVER=node.url)
        execute(node.client, "SET cart7 new")
        other.set(key, "new")
        next_command(next_command(preview))
        assert (*node.client.mget(key, "cart7"), other.get(key)) == (b"old", b"new", b"new")


def test_an_undo_names_the_option_for_an_element_that_was_removed_again(node):
    """The history lists only the first removal."""
    execute(node.client, "HSET settings a 1 b 2")
    position = mistake(node, "HDEL settings a")
    execute(node.client, "HDEL settings a")
    assert f"--before {position}" in run(node, "rewind", "--undo", position, "--yes")
    run(node, "rewind", "--before", position, "--yes")
    assert content(node.client, "settings") == "a=1 b=2"


@pytest.mark.parametrize(
    ("pattern", "values", "warns"),
    [
        (r"cart\[7]", [b"old", b"new"], False),
        ("cart[78]", [b"new", b"old"], False),
        ("cart[7]", [b"new", b"old"], True),
    ],
)
def test_replace_warns_of_a_pattern_that_is_the_name_of_another_key(node, pattern, values, warns):
    execute(node.client, "MSET cart[7] old cart7 old")
    position = mistake(node, "FLUSHALL")
    execute(node.client, "MSET cart[7] new cart7 new")
    for options in ([], ["--yes"]):
        words = ["rewind", "--undo", position, "--replace", "--key", pattern, "--server", node.url, *options]
        result = CliRunner().invoke(main, words, catch_exceptions=False)
        assert result.exit_code == 0, result.output
        assert (r"write --key 'cart\[7]'" in result.stderr) == warns
    assert node.client.mget("cart[7]", "cart7") == values


def test_a_long_key_can_be_selected(node):
    """A long search between two stars would stall the node."""
    key = "k" * 131_000
    node.client.set(key, "old")
    for pattern in (key, key[:5000] + "*"):
        position = mistake(node, "FLUSHALL")
        run(node, "rewind", "--undo", position, "--key", pattern, "--replace", "--yes")
        assert node.client.get(key) == b"old"
    run(node, "history", "--key", f"*{key}*", exit_code=1)
