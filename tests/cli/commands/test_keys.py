"""The output and exit codes of `raftkv get`, `set`, `del`, `incr` and `scan`."""

import subprocess
import sys
from pathlib import Path

import pytest
from click.testing import CliRunner, Result

from raftkv.kv.limits.size_limits import MAX_VALUE_BYTES
from raftkv_cli.commands import keys
from raftkv_cli.main import main
from tests.cli.fake_cluster import Answering, answering, transferring
from tests.cli.fake_node import bulk


def run(handler: Answering, *arguments: str, stdin: bytes | None = None) -> tuple[Result, list[list[bytes]]]:
    """What `raftkv` does with `arguments` when a node answers by `handler`; and the commands that the node was asked."""
    asked: list[list[bytes]] = []

    def remember(request: list[bytes]) -> bytes | None:
        asked.append(request)
        return handler(request)

    with answering(remember) as node:
        name, *rest = arguments
        result = CliRunner().invoke(main, [name, "--server", node.address, "--timeout", "5", *rest], input=stdin)
    return result, asked


def ok(request: list[bytes]) -> bytes:
    """OK to everything."""
    return b"+OK\r\n"


VALUE = b"\xff\x00\r\n\n"


def test_get_writes_the_bytes_of_the_value_and_nothing_else() -> None:
    """Where no terminal is, the output is the value, whatever bytes it has and however it ends."""
    result, asked = run(lambda request: bulk(VALUE), "get", "k")
    assert (result.exit_code, result.stdout_bytes, asked) == (0, VALUE, [[b"GET", b"k"]])


@pytest.mark.parametrize(
    ("value", "shown"),
    [(b"a\tb\n\xc3\xa4", b"a\tb\n\xc3\xa4\n"), (b"\x1b[2J", b'"\\x1b[2J"\n'), (VALUE, b'"\\xff\\x00\\r\\n\\n"\n')],
)
def test_get_protects_a_terminal(value: bytes, shown: bytes, monkeypatch: pytest.MonkeyPatch) -> None:
    """At a terminal text stands as it is and is followed by a newline; what would control the terminal is quoted."""
    monkeypatch.setattr("raftkv_cli.commands.keys.is_terminal", lambda: True)
    result, _ = run(lambda request: bulk(value), "get", "k")
    assert result.stdout_bytes == shown


def test_a_missing_key_is_distinguished_from_a_failure() -> None:
    """The exit code of `get` is 4 when there is no such key, and nothing is printed but the reason, to standard error."""
    result, _ = run(lambda request: b"$-1\r\n" if request[0] == b"GET" else b"_\r\n", "get", "a\nb")
    assert (result.exit_code, result.stdout, result.stderr) == (4, "", 'there is no key "a\\nb"\n')


def test_set_stores_what_the_command_line_says() -> None:
    """The options are those of SET, and -- lets a value begin with a dash."""
    result, asked = run(ok, "set", "k", "v", "--ex", "5", "--nx")
    assert (result.exit_code, result.stdout, asked) == (0, "OK\n", [[b"SET", b"k", b"v", b"NX", b"EX", b"5"]])
    assert run(ok, "set", "--keepttl", "--", "k", "-5")[1] == [[b"SET", b"k", b"-5", b"KEEPTTL"]]
    assert run(ok, "set", "k", "v", "--px", "7", "--xx")[1] == [[b"SET", b"k", b"v", b"XX", b"PX", b"7"]]


def test_set_reads_standard_input_as_it_is() -> None:
    """- as the value stands for every byte of standard input, a newline at its end too, up to what a value may have."""
    result, asked = run(ok, "set", "k", "-", stdin=VALUE)
    assert (result.exit_code, asked) == (0, [[b"SET", b"k", VALUE]])
    assert MAX_VALUE_BYTES == keys.MAX_VALUE_BYTES
    result, asked = run(ok, "set", "k", "-", stdin=b"x" * (keys.MAX_VALUE_BYTES + 1))
    assert (result.exit_code, asked) == (2, [])


@pytest.mark.parametrize(("option", "says"), [("--nx", "there is a key k"), ("--xx", "there is no key k")])
def test_an_unmet_condition_is_distinguished_from_a_failure(option: str, says: str) -> None:
    """The exit code of `set` is 4 when --nx or --xx prevented it."""
    result, _ = run(lambda request: b"$-1\r\n", "set", "k", "v", option)
    assert (result.exit_code, result.stdout) == (4, "")
    assert says in result.stderr


@pytest.mark.parametrize(
    "arguments",
    [
        ("set", "k"), ("set", "k", "v", "--nx", "--xx"), ("set", "k", "v", "--ex", "1", "--px", "1"), ("set", "k", "v", "--ex", "0"),
        ("set", "k", "v", "--px", "1", "--keepttl"), ("set", "k", "-5"), ("del",), ("incr", "k", "--by", "x"),
        ("incr", "k", "--by", str(1 << 63)),
        ("scan", "--type", "nothing"), ("scan", "--count", "0"), ("get", "k", "--timeout", "0"), ("get", "k", "--server", "http://h"),
        ("get", "k", "--server", "raftkv://[h"), ("get", "k", "--server", "h:x"), ("completion", "tcsh"),
        ("shell", "--server", "h:0", "GET", "k"),
    ],
)  # fmt: skip
def test_usage_error_contacts_no_node(arguments: tuple[str, ...]) -> None:
    """The exit code is 2, and no node was asked for anything."""
    result, asked = run(ok, *arguments)
    assert (result.exit_code, asked) == (2, [])
    assert "Error" in result.stderr


def test_del_counts_what_there_was() -> None:
    """All keys of the command line are deleted at once."""
    result, asked = run(lambda request: b":1\r\n", "del", "a", "b")
    assert (result.exit_code, result.stdout, asked) == (0, "1\n", [[b"DEL", b"a", b"b"]])


@pytest.mark.parametrize("kind", ["string", "hash", "list", "set", "zset", "stream"])
def test_scan_finds_values_of_every_type(kind: str) -> None:
    """Whatever TYPE answers can be asked for."""
    result, asked = run(lambda request: b"*2\r\n$1\r\n0\r\n*0\r\n", "scan", "--type", kind)
    assert (result.exit_code, asked) == (0, [[b"SCAN", b"0", b"TYPE", kind.encode()]])


def test_del_reads_keys_that_scan_wrote(monkeypatch: pytest.MonkeyPatch) -> None:
    """Every key that `scan` prints, however strange, is deleted by `del -`, some at a time."""
    found = [b"a", b"", b"two\nlines", b'"', b"\xff", b" x ", b"-"]
    page = b"*2\r\n$1\r\n0\r\n*%d\r\n" % len(found) + b"".join(map(bulk, found))
    result, asked = run(lambda request: page, "scan", "--match", "*", "--type", "string", "--count", "7")
    assert asked == [[b"SCAN", b"0", b"MATCH", b"*", b"COUNT", b"7", b"TYPE", b"string"]]
    assert len(result.stdout_bytes.splitlines()) == len(found)
    monkeypatch.setattr("raftkv_cli.commands.keys.DELETE_BATCH_KEYS", 5)
    result, asked = run(
        lambda request: b":%d\r\n" % (len(request) - 1), "del", "-", stdin=result.stdout_bytes.replace(b"\n", b"\r\n")
    )
    assert (result.exit_code, result.stdout) == (0, "7\n")
    assert [len(request) - 1 for request in asked] == [5, 2]
    assert [key for request in asked for key in request[1:]] == found


def test_keys_before_a_bad_line_are_deleted() -> None:
    """The message says so."""
    result, asked = run(lambda request: b":%d\r\n" % (len(request) - 1), "del", "-", stdin=b'a\nb\n"x\nc\n')
    assert (result.exit_code, asked) == (3, [[b"DEL", b"a", b"b"]])
    assert "2 keys were deleted before this" in result.stderr


@pytest.mark.skipif(not Path("/dev/full").exists(), reason="needs a device that is always full")
@pytest.mark.parametrize("arguments", [("incr", "n"), ("set", "k", "v"), ("del", "k"), ("shell", "INCR", "n")])
@pytest.mark.long
def test_an_output_error_after_a_write_is_not_a_definite_failure(arguments: tuple[str, ...]) -> None:
    """A caller that asks again because of the exit code would do it twice."""
    with (
        answering(lambda request: b"+OK\r\n" if request[0] == b"SET" else b":1\r\n") as node,
        Path("/dev/full").open("wb") as full,
    ):
        name, *rest = arguments
        command = [sys.executable, "-m", "raftkv_cli", name, "--server", node.address, *rest]
        ended = subprocess.run(command, stdout=full, stderr=subprocess.PIPE, text=True, check=False, timeout=60)
    assert ended.returncode == 3
    assert "the request succeeded, but its result could not be written" in ended.stderr


@pytest.mark.long
@pytest.mark.skipif(sys.platform == "win32", reason="there are no such shells")
@pytest.mark.parametrize(
    ("closed", "arguments", "code"),
    [(">&-", ("incr", "k"), 0), (">&-", ("get", "k"), 0), ("<&-", ("set", "k", "-"), 1)],
)
def test_a_closed_standard_file_changes_no_outcome(closed: str, arguments: tuple[str, ...], code: int) -> None:
    """What was done is done, though nobody can be told; what would have to be read cannot be, and no node is asked."""
    with answering(lambda request: b":1\r\n" if request[0] == b"INCRBY" else bulk(b"v")) as node:
        name, *rest = arguments
        command = [
            "sh",
            "-c",
            f'exec "$@" {closed}',
            "sh",
            sys.executable,
            "-m",
            "raftkv_cli",
            name,
            "--server",
            node.address,
            *rest,
        ]
        ended = subprocess.run(command, stderr=subprocess.PIPE, text=True, check=False, timeout=60)
    assert (ended.returncode, "Traceback" in ended.stderr) == (code, False), ended.stderr


def test_a_deletion_that_ends_early_reports_its_progress() -> None:
    """A line that is no key ends it after those before it, whose number is told; the exit code is 3, because keys are gone."""
    result, asked = run(lambda request: b":1\r\n", "del", "named", "-", stdin=b'"x')
    assert (result.exit_code, asked) == (3, [[b"DEL", b"named"]])
    assert "1 keys were deleted before this" in result.stderr
    assert "line 1" in result.stderr


def test_incr_adds() -> None:
    """The number that comes of it is printed; --by may be negative."""
    result, asked = run(lambda request: b":-4\r\n", "incr", "n", "--by", "-5")
    assert (result.exit_code, result.stdout, asked) == (0, "-4\n", [[b"INCRBY", b"n", b"-5"]])


def test_a_refusal_fails() -> None:
    """The node's own words are shown, and the exit code is 1: it did not happen."""
    result, _ = run(lambda request: b"-WRONGTYPE Operation against a key\r\n", "incr", "n")
    assert (result.exit_code, result.stdout) == (1, "")
    assert "WRONGTYPE Operation against a key" in result.stderr


@pytest.mark.parametrize("arguments", [("get", "k"), ("set", "k", "v"), ("shell", "INCRBY", "n", "1")])
def test_without_any_node_it_did_not_happen(arguments: tuple[str, ...]) -> None:
    """The exit code is 1, and the message names the node, what did not happen, and what can be done."""
    name, *rest = arguments
    result = CliRunner().invoke(main, [name, "--server", "127.0.0.1:1", "--timeout", "0.2", *rest])
    assert result.exit_code == 1
    assert all(part in result.stderr for part in ("127.0.0.1:1", "did not happen", "RAFTKV_SERVER"))


@pytest.mark.parametrize(
    "arguments",
    [("set", "k", "v"), ("incr", "n"), ("del", "k"), ("shell", "INCRBY", "n", "1"), ("shell", "PUBLISH", "c", "m")],
)
def test_an_outcome_that_nobody_knows_has_a_code_of_its_own(arguments: tuple[str, ...]) -> None:
    """A node that takes a write and never answers, nor any other: the exit code is 3, and the message says what to do."""
    name, *rest = arguments
    with answering(lambda request: None) as node:
        result = CliRunner().invoke(main, [name, "--server", node.address, "--timeout", "0.3", *rest])
    assert (result.exit_code, result.stdout) == (3, "")
    assert all(part in result.stderr for part in ("the outcome is unknown", "may have happened", "before you retry"))


@pytest.mark.parametrize("arguments", [("set", "a", "-5"), ("del", "-5")])
def test_a_negative_argument_gets_a_hint(arguments: tuple[str, ...]) -> None:
    """It looks like an option. The error says what to write, and that works."""
    result, _ = run(ok, *arguments)
    assert result.exit_code == 2
    assert "write -- before it" in result.stderr
    assert "--" not in CliRunner().invoke(main, ["status", "-5"]).stderr.partition("Error")[2]
    *before, number = arguments
    assert (
        run(lambda request: b":1\r\n" if request[0] == b"DEL" else b"+OK\r\n", *before, "--", number)[0].exit_code == 0
    )


def test_a_node_without_a_majority_is_heard() -> None:
    """What it says of itself is the error, also if it has no answer to the next attempt; and where to look is not whether it is there."""
    answers = iter((b"-CLUSTERDOWN there was no leader for 5 s\r\n",))

    def refuse_once(request: list[bytes]) -> bytes | None:
        return next(answers, None)

    with answering(refuse_once) as node:
        address = node.address
        result = CliRunner().invoke(main, ["get", "--server", node.address, "--timeout", "0.5", "k"])
    assert result.exit_code == 1
    assert "CLUSTERDOWN there was no leader" in result.stderr
    assert f"`raftkv status --server {address}` shows which nodes are unreachable" in result.stderr
    assert "is a node running there" not in result.stderr


def test_an_interrupt_leaves_the_outcome_open(monkeypatch: pytest.MonkeyPatch) -> None:
    """Ctrl-C while a write is under way is exit code 3: it may have been sent."""

    def interrupted(*_: object, **__: object) -> object:
        raise KeyboardInterrupt

    monkeypatch.setattr("raftkv.client.client.Client._perform", interrupted)
    result, _ = run(ok, "set", "k", "v")
    assert result.exit_code == 3


def test_a_read_without_an_answer_failed() -> None:
    """A read has no effect, so without an answer its exit code is 1."""
    with answering(lambda request: None) as node:
        result = CliRunner().invoke(main, ["get", "--server", node.address, "--timeout", "0.3", "k"])
    assert result.exit_code == 1


@pytest.mark.parametrize("form", ["{0}", "raftkv://{0}", "redis://{0}/0?timeout=9", "127.0.0.1:1, {0}"])
def test_a_server_means_the_same_everywhere(form: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """RAFTKV_SERVER may hold addresses or a URL, for `get` as for `leader transfer`."""
    with answering(transferring()) as node:
        monkeypatch.setenv("RAFTKV_SERVER", form.format(node.address))
        results = [
            CliRunner().invoke(main, list(words))
            for words in (("get", "k"), ("leader", "transfer"), ("shell", "GET", "k"))
        ]
    assert [(result.exit_code, result.stdout.strip()) for result in results] == [(0, "OK")] * 3


def test_the_password_of_the_url_is_sent_first() -> None:
    """`leader transfer` authenticates before it asks, as a client does."""
    with answering(transferring()) as node:
        url = f"raftkv://u:p%40@{node.address}"
        assert CliRunner().invoke(main, ["leader", "transfer", "--server", url]).exit_code == 0
    assert node.requests[2:4] == [[b"AUTH", b"u", b"p@"], [b"RAFTKV.TRANSFER"]]
