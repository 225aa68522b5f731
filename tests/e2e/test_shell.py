"""`raftkv shell` on a pseudo-terminal with real nodes: comparison with redis-cli, Ctrl-C, and a leader failure."""

import os
import re
import select
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from raftkv.admin.servers import client_settings
from raftkv.client import Dedicated
from raftkv_cli.shell.prompt import editing
from raftkv_cli.shell.quoting import words_of
from raftkv_cli.shell.render import for_terminal
from tests.e2e.cluster import DEADLINE_SECONDS, Cluster
from tests.waiting import wait_until

pytestmark = pytest.mark.skipif(sys.platform == "win32", reason="there are no pseudo-terminals")

_CONTROL = re.compile(rb"\x1b\[[0-9;?]*[A-Za-z]|\r|\x07")


class Terminal:
    """A program at a terminal, and somebody who types."""

    def __init__(self, command: list[str], environment: dict[str, str]) -> None:
        self._terminal, inside = os.openpty()
        self._process = subprocess.Popen(
            command,
            stdin=inside,
            stdout=inside,
            stderr=inside,
            env=environment,
            start_new_session=True,
            preexec_fn=_take_terminal,
        )
        os.close(inside)
        self.output = b""
        self._read = 0

    def type(self, text: str) -> None:
        """Type something; a newline is the key."""
        os.write(self._terminal, text.replace("\n", "\r").encode())

    def expect(self, pattern: str) -> str:
        """Wait until `pattern` is shown, after what was waited for before; all that is shown up to its end."""
        deadline_s = time.monotonic() + DEADLINE_SECONDS
        while True:
            shown = _CONTROL.sub(b"", self.output).decode(errors="replace")
            if found := re.compile(pattern).search(shown, self._read):
                before, self._read = self._read, found.end()
                return shown[before : found.end()]
            ready, _, _ = select.select([self._terminal], [], [], max(deadline_s - time.monotonic(), 0))
            assert ready, f"{pattern!r} is not shown, but {shown[self._read :]!r}"
            self.output += self._receive()

    def wait_until_asleep(self) -> None:
        """Wait until the program is blocked, where the system shows that."""
        status = Path(f"/proc/{self._process.pid}/status")
        wait_until("a sleeping program", lambda: not status.exists() or "(sleeping)" in status.read_text())

    def _receive(self) -> bytes:
        try:
            return os.read(self._terminal, 65536)
        except OSError:  # the program has ended
            raise AssertionError(f"the program ended: {self.output!r}") from None

    def end(self) -> int:
        """Wait until the program has ended; its exit code."""
        return self._process.wait(DEADLINE_SECONDS)

    def close(self) -> None:
        """End the program, if it has not ended."""
        self._process.kill()
        self._process.wait()
        os.close(self._terminal)


def _take_terminal() -> None:
    """Have the terminal at standard input send its interrupts here, which end programs whatever the test runner does with them."""
    import fcntl
    import termios

    fcntl.ioctl(0, termios.TIOCSCTTY, 0)
    signal.signal(signal.SIGINT, signal.SIG_DFL)


Open = Callable[..., Terminal]


@pytest.fixture
def open_shell(tmp_path: Path) -> Iterator[Open]:
    """Starts shells at terminals, whose history is below the test's directory."""
    opened: list[Terminal] = []

    def start(cluster: Cluster, *arguments: str) -> Terminal:
        environment = {
            **os.environ,
            "RAFTKV_SERVER": ",".join(map(cluster.address, cluster.names)),
            "TERM": "xterm",
            "XDG_STATE_HOME": str(tmp_path),
        }
        opened.append(
            Terminal(
                [sys.executable, "-m", "raftkv", "shell", "--timeout", str(DEADLINE_SECONDS), *arguments], environment
            )
        )
        opened[-1].expect(r"[\d.]+:\d+> ")
        return opened[-1]

    yield start
    for terminal in opened:
        terminal.close()


@pytest.mark.long
@pytest.mark.harmless
@pytest.mark.skipif(not editing, reason="this Python has no readline")
def test_lines_are_edited_completed_and_remembered(cluster: Cluster, open_shell: Open, tmp_path: Path) -> None:
    """TAB completes a command, Ctrl-C drops a line, and the next shell has the lines of the last, which only their author may read."""
    shell = open_shell(cluster)
    shell.type("SETE\t")
    shell.expect("SETEX ")
    shell.type("k 100 'x y'\n")
    shell.expect("OK\n.*> ")
    shell.type("dropped")
    shell.expect("dropped")
    shell.wait_until_asleep()  # Python's readline notices a signal only while it waits for a key
    shell.type("\x03")
    shell.expect("> ")
    shell.type("\n")  # readline may pass the signal on once more, to whatever is typed next
    shell.expect("> ")
    shell.type("auth default secret\n")
    shell.expect("OK\n")
    shell.type('get "k"\n')
    shell.expect('"x y"\n.*> ')
    shell.type("\x04")
    assert shell.end() == 0
    history = tmp_path / "raftkv" / "history"
    assert history.read_text() == "SETEX k 100 'x y'\nget \"k\"\n"
    assert history.stat().st_mode & 0o777 == 0o600
    again = open_shell(cluster)
    again.type("\x1b[A")
    again.expect('get "k"')
    again.type("\n")
    again.expect('"x y"\n')
    again.type("quit\n")
    assert again.end() == 0


@pytest.mark.harmless
def test_a_history_can_be_switched_off(cluster: Cluster, open_shell: Open, tmp_path: Path) -> None:
    """With --no-history nothing is kept."""
    shell = open_shell(cluster, "--no-history")
    shell.type("ping\n")
    shell.expect("PONG\n")
    shell.type("exit\n")
    assert shell.end() == 0
    assert list(tmp_path.glob("raftkv*")) == []


@pytest.mark.harmless
def test_interrupts_end_what_is_waited_for(cluster: Cluster, open_shell: Open) -> None:
    """Ctrl-C ends a command that blocks, and the messages of SUBSCRIBE; the shell goes on."""
    shell = open_shell(cluster)
    shell.type("BLPOP nothing 0\n")
    cluster.wait("the command to block", lambda: b"blocked_clients:1" in _info(cluster))
    shell.type("\x03")
    shell.expect(r"\(interrupted\).*\n.*> ")
    shell.type("SUBSCRIBE c d\n")
    shell.expect(r'2\) "d"\n3\) \(integer\) 2\n')
    with cluster.connect(cluster.wait_for_leader()) as connection:
        connection.call("PUBLISH", "c", "hello")
    shell.expect(r'1\) "message"\n2\) "c"\n3\) "hello"\n')
    shell.type("\x03")
    shell.expect("> ")
    shell.type("PING\n")
    shell.expect("PONG\n")


def _info(cluster: Cluster) -> bytes:
    """What all nodes tell of their clients."""
    told = b""
    for name in cluster.running():
        with cluster.connect(name) as connection:
            answer = connection.call("INFO", "clients")
            told += answer if isinstance(answer, bytes) else b""
    return told


@pytest.mark.long
def test_the_shell_follows_the_leader(cluster: Cluster, open_shell: Open) -> None:
    """When its node dies, the shell reports the lost transaction and the new node, writes once, and resubscribes."""
    shell = open_shell(cluster)
    for line, shown in (("SET n 0", "OK"), ("WATCH n", "OK"), ("MULTI", "OK"), ("INCR n", "QUEUED")):
        shell.type(f"{line}\n")
        shell.expect(f"{shown}\n")
    prompt = shell.expect(r"[\d.]+:\d+\(TX\)> ")
    cluster.kill(_named(cluster, prompt.partition("(")[0].strip()))
    shell.type("EXEC\n")
    shell.expect(r"\(error\) the connection is gone .*transaction did not happen.*\nnot connected> ")
    shell.type("INCR n\n")
    shell.expect(r"\(connected to [\d.]+:\d+ now\)\n\(integer\) 1\n")
    prompt = shell.expect(r"[\d.]+:\d+> ")
    old = _named(cluster, prompt.partition(">")[0].strip())
    shell.type("SUBSCRIBE c\n")
    shell.expect(r"\(integer\) 1\n")
    for name in cluster.names:
        if name not in cluster.running():
            cluster.start(name)
    cluster.wait_until_equal()
    cluster.kill(old)
    shell.expect(r"\(the connection broke: [^\n]*\n\(connected to [\d.]+:\d+ now\)\n(?s:.*)\(integer\) 1\n")
    with cluster.connect(cluster.wait_for_leader(but_not=old)) as connection:
        connection.call("PUBLISH", "c", "again")
    shell.expect('3\\) "again"\n')


def _named(cluster: Cluster, address: str) -> str:
    """The node that clients reach at `address`."""
    return next(name for name in cluster.names if cluster.address(name) == address)


COMMANDS = r"""
SET k "a\x00\n\"\\b"
GET k
GET nothing
SET k
INCR n
TYPE k
RPUSH l a 'b c' "" d e f g h i j
LRANGE l 0 -1
LRANGE nothing 0 -1
HSET h f 1 g 2
HGETALL h
ZADD z 1.5 a 2 b
ZRANGE z 0 -1 WITHSCORES
ZSCORE z a
SMEMBERS nothing
EXISTS k n
COMMAND INFO get nothing
MULTI
GET k
INCR k
LRANGE l 0 2
EXEC
PING
PING "a b"
ECHO ä
CLIENT GETNAME
CONFIG GET maxmemory
SCAN 0 COUNT 1000 MATCH nothing
OBJECT HELP
CLUSTER KEYSLOT k
nosuch "x y"
"""


@pytest.mark.long
@pytest.mark.skipif(shutil.which("redis-cli") is None, reason="redis-cli is not installed")
def test_replies_look_as_those_of_redis_cli(make_cluster: Callable[..., Cluster]) -> None:
    """The same commands print the same at both, byte for byte, except that redis-cli shows letters beyond ASCII in hex."""
    cluster = make_cluster(1)
    lines = COMMANDS.strip().encode().split(b"\n")
    host, _, port = cluster.address("n1").rpartition(":")
    command = ["redis-cli", "-h", host, "-p", port, "--no-raw"]
    printed = subprocess.run(
        command, input=b"FLUSHALL\n" + b"\n".join(lines), stdout=subprocess.PIPE, timeout=DEADLINE_SECONDS, check=True
    )
    connection = Dedicated(client_settings(cluster.address("n1"), DEADLINE_SECONDS))
    connection.say(b"FLUSHALL")
    shown = b"OK\n" + b"".join(for_terminal(words, connection.say(*words)) for words in map(words_of, lines))
    connection.close()
    expected = printed.stdout.replace(rb"\xc3\xa4", "ä".encode())
    # redis-cli writes an empty line after each error, where it reads from a file
    assert shown.splitlines() == [line for line in expected.splitlines() if line]


@pytest.mark.long
def test_a_write_is_unknown_when_its_node_hangs(make_cluster: Callable[..., Cluster]) -> None:
    """The only node is halted after it was reached: a write ends with exit code 3, and a read with 1."""
    cluster = make_cluster(1)
    process = cluster.process("n1")
    server = cluster.address("n1")
    lines = b"SET k 1\nSET k 2\nSET k 3\n"
    command = [sys.executable, "-m", "raftkv", "shell", "--server", server, "--timeout", "2"]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.PIPE) as shell:
        assert shell.stdin is not None
        assert shell.stdout is not None
        first, rest = lines.split(b"\n", 1)
        shell.stdin.write(first + b"\n")
        shell.stdin.flush()
        assert shell.stdout.readline() == b"OK\n"
        process.signal(signal.SIGSTOP)
        _, told = shell.communicate(rest, timeout=DEADLINE_SECONDS)
        assert (shell.returncode, b"line 2" in told, b"may have happened" in told) == (3, True, True)
    get = [sys.executable, "-m", "raftkv", "get", "k", "--server", server]
    assert (
        subprocess.run(
            [*get, "--timeout", "0.5"], stderr=subprocess.PIPE, timeout=DEADLINE_SECONDS, check=False
        ).returncode
        == 1
    )
    process.signal(signal.SIGCONT)
    cluster.wait("the node to answer", lambda: cluster.status("n1"))
    done = subprocess.run(get, stdout=subprocess.PIPE, timeout=DEADLINE_SECONDS, check=False)
    assert done.stdout in (b"1", b"2")


@pytest.mark.long
@pytest.mark.skipif(shutil.which("bash") is None, reason="bash is not installed")
def test_bash_completes_commands_and_options() -> None:
    """With the script of `raftkv completion bash`, bash finds the commands and options of the program."""
    path = f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}"
    for words, found in (("raftkv she", "shell"), ("raftkv set --ke", "--keepttl")):
        position = len(words.split()) - 1
        asking = f'COMP_WORDS=({words}); COMP_CWORD={position}; _raftkv_completion raftkv; echo "${{COMPREPLY[@]}}"'
        done = subprocess.run(
            ["bash", "-c", f'eval "$(raftkv completion bash)"; {asking}'], env={**os.environ, "PATH": path}, capture_output=True, text=True,
            timeout=DEADLINE_SECONDS, check=False,
        )  # fmt: skip
        assert done.stdout.split() == [found], done.stderr
