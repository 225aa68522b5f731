"""An embedded node as a guest: it changes nothing global, outlasts the program's exit handlers, and explains a failed start."""

import re

import pytest

import raftkv
from raftkv_cli.devcluster.processes import HOST, Ports
from tests.objects.conftest import eventually
from tests.objects.programs import run_program

PROGRAM = """
import asyncio, atexit, gc, logging, resource, signal, sys, threading, warnings
import structlog

def process_state():
    return (
        structlog.is_configured(), logging.root.handlers[:], logging.root.level, gc.isenabled(), gc.get_freeze_count(),
        sys.getswitchinterval(), resource.getrlimit(resource.RLIMIT_NOFILE), signal.getsignal(signal.SIGTERM),
        type(asyncio.get_event_loop_policy()), sys.excepthook, threading.excepthook,
    )

def late(name):
    settings.load((str(number), name) for number in range(3000))  # large enough for the node's worker threads
    print(name, len(settings.copy(consistent=True)))

warnings.simplefilter("ignore", DeprecationWarning)
atexit.register(late, "handler")
before = process_state()
import raftkv
node = raftkv.Node(sys.argv[1], client=None, peer=sys.argv[3]).start()
settings = raftkv.ReplicatedDict(node, "settings")
assert process_state() == before
structlog.get_logger().info("an_event_of_the_program")
logging.basicConfig(level=logging.INFO)
threading.Thread(target=lambda: (threading.main_thread().join(), late("thread"))).start()
"""


@pytest.mark.long
def test_the_program_keeps_its_logging_and_can_write_until_its_last_handler(tmp_path):
    """The handler was registered before raftkv was imported. The node still shuts down gracefully afterwards."""
    code, output, events = run_program(PROGRAM, tmp_path)
    assert code == 0, events
    assert "an_event_of_the_program" in output
    assert output.splitlines()[1:] == ["thread 3000", "handler 3000"], events
    assert events.endswith("event=node_stopped node=n1\n")


@pytest.mark.long
@pytest.mark.parametrize(
    ("mistake", "cause"),
    [
        ("absent", r"cannot reach n3 at 127\.0\.0\.1:\d+: .*(refused|failed)"),
        ("secret", "cannot reach n2 at .* different secrets"),
        ("members", "cannot reach n2 at .* different member lists"),
        ("join", "cannot reach the join address .* different secrets"),
    ],
)
def test_a_failed_start_names_its_cause(make_node, mistake, cause):
    """The message uses the names of Node's arguments, not the command line's flags."""
    members = {f"n{number}": f"{HOST}:{port}" for number, port in enumerate(Ports.free(3).peer, 1)}
    own = {
        "absent": {"cluster": members},
        "secret": {"cluster": members, "secret": b"another secret, as long"},
        "members": {"cluster": {name: members[name] for name in ("n1", "n2")}},
        "join": {"join": members["n2"], "secret": b"another secret, as long"},
    }[mistake]
    make_node("n2", name="n2", peer=members["n2"], cluster=members).start(serving=False)
    node = make_node(peer=members["n1"], **own)
    node._ownership.run = node._new_launcher().launch()  # as start does, without its deadline
    eventually(lambda: re.search(cause, node._run.why_not_serving()))
    with pytest.raises(raftkv.Unavailable, match=cause) as failure:
        node.wait(0.01)
    assert "--" not in str(failure.value)
