"""The protocol of a dedicated connection: which commands are resent after a failure, and which errors are raised."""

from collections.abc import Callable

import pytest

from raftkv.client import dedicated_protocol
from raftkv.client.dedicated_protocol import DedicatedProtocol, commands_in, subscribed
from raftkv.client.replies import Answer
from raftkv.errors import InvalidRequest, RaftkvError, ReplyError, Unavailable, Uncertain
from tests.client.network import NODES
from tests.client.scripted_nodes import ClientHarness, Script

COMMANDS: list[Answer] = [
    [name, -1, list[Answer](flags)]
    for name, flags in [
        (b"get", [b"readonly"]), (b"incr", [b"write"]), (b"blpop", [b"write", b"blocking"]), (b"publish", [b"pubsub"]), (b"multi", []),
        (b"exec", []), (b"watch", []), (b"ping", []), (b"discard", []),
    ]
]  # fmt: skip


class Talk:
    """A conversation with nodes that answer as `script` says, after they told their commands."""

    def __init__(self, script: Script) -> None:
        self.script = script
        self.harness = ClientHarness(self._answer)
        self.conversation = DedicatedProtocol(self.harness.core, self.harness.slot)

    def _answer(self, request: list[bytes]) -> Answer:
        if request == [b"COMMAND"]:
            return COMMANDS
        if request[0] == b"RAFTKV.SESSION":
            return b"OK"
        return self.script(request[4:] if request[0] == b"RAFTKV.ONCE" else request)

    def say(self, *args: bytes) -> Answer | RaftkvError:
        """What comes of a command."""
        said: object = self.harness.drive(self.conversation.say(args, 5.0))
        return said  # type: ignore[return-value] # the harness drives flows of any kind

    def sent(self, name: str) -> int:
        """How often a command was sent."""
        return sum(one.split()[0] == name for one in self.harness.names())


def then(*answers: Answer | OSError) -> Script:
    """Answers one after the other, whatever is asked; an error breaks the connection."""
    left = list(answers)

    def script(request: list[bytes]) -> Answer:
        assert left, f"{request} was asked"
        answer = left.pop(0)
        if isinstance(answer, OSError):
            raise answer
        return answer

    return script


GONE = ConnectionResetError("it broke")


def test_commands_and_their_kinds_are_learned_once() -> None:
    """A node is asked for its commands before the first, and not again; those inside a container are among them."""
    talk = Talk(then(b"1", b"2"))
    assert [talk.say(b"GET", b"k"), talk.say(b"get", b"k")] == [b"1", b"2"]
    assert talk.harness.names().count("COMMAND") == 1
    inner: Answer = [[b"config", -2, [], 0, 0, 0, [], [], [], [[b"config|get", -3, [b"admin"]]]]]
    assert list(commands_in(inner)) == ["CONFIG", "CONFIG GET"]
    assert commands_in(b"OK") == {}


def test_a_write_is_asked_for_again_in_its_session() -> None:
    """Nothing is bound to the connection, so a write whose answer did not come is sent under the same number, and happens once."""
    talk = Talk(then(GONE, 1))
    assert talk.say(b"INCR", b"n") == 1
    assert [name for name in talk.harness.names() if name.startswith("INCR")] == ["INCR #1", "INCR #1"]


@pytest.mark.parametrize("name", [b"PUBLISH", b"BLPOP"])
def test_command_outside_a_session_is_sent_once(name: bytes) -> None:
    """A connection that breaks after such a command was sent leaves the outcome open; a refusal does not."""
    talk = Talk(then(GONE))
    assert isinstance(talk.say(name, b"c"), Uncertain)
    assert talk.sent(name.decode()) == 1
    again = Talk(then(ReplyError("CLUSTERDOWN no leader"), 3))
    assert again.say(name, b"c") == 3
    assert again.sent(name.decode()) == 2


def test_connection_commands_are_retried_on_another_node() -> None:
    """MULTI, WATCH and PING on a connection that broke go to another node: the effect that they may have had broke with it."""
    talk = Talk(then(GONE, b"OK", GONE))
    assert talk.say(b"MULTI") == b"OK"
    assert talk.sent("MULTI") == 2
    assert talk.conversation.in_transaction


@pytest.mark.parametrize(
    ("said", "login"),
    [
        ("AUTH secret", [b"default", b"secret"]),
        ("AUTH me secret", [b"me", b"secret"]),
        ("HELLO 2 SETNAME auth AUTH me secret", [b"me", b"secret"]),
        ("HELLO 2 SETNAME auth", []),
    ],
)
def test_a_login_survives_reconnection(said: str, login: list[bytes]) -> None:
    """A name and password that were accepted are given to the next node too, until RESET."""
    answers: list[Answer | OSError] = [GONE, b"1", b"RESET", GONE, b"1"]
    talk = Talk(
        then(*answers) if said.startswith("HELLO") else then(b"OK", *answers)
    )  # the harness answers HELLO itself
    talk.say(*said.encode().split())
    assert talk.say(b"GET", b"k") == b"1"
    greetings = [request for request in talk.harness.asked if request[0] == b"HELLO" and b"SETNAME" not in request]
    assert greetings[-1][2:] == ([b"AUTH", *login] if login else [])
    assert (talk.say(b"RESET"), talk.say(b"GET", b"k")) == (b"RESET", b"1")
    assert len([request for request in talk.harness.asked if request[0] == b"HELLO"][-1]) == 2


def begun(*answers: Answer | OSError) -> Talk:
    """A conversation in a transaction, and what is answered then."""
    talk = Talk(then(b"OK", b"OK", *answers))
    assert [talk.say(b"WATCH", b"k"), talk.say(b"MULTI")] == [b"OK", b"OK"]
    return talk


def test_a_transaction_is_on_one_connection() -> None:
    """From MULTI to EXEC nothing is put into a session, and after it nothing is bound any more."""
    talk = begun(b"QUEUED", [1])
    assert [talk.say(b"INCR", b"n"), talk.say(b"EXEC")] == [b"QUEUED", [1]]
    assert talk.sent("RAFTKV.SESSION") == 0
    assert not talk.conversation.bound


@pytest.mark.parametrize("name", [b"INCR", b"GET", b"DISCARD", b"PING"])
def test_a_transaction_that_lost_its_connection_did_not_happen(name: bytes) -> None:
    """Before EXEC was sent this is certain, whatever broke; nothing is sent again, and the next command starts over."""
    talk = begun(GONE, b"v")
    assert isinstance(talk.say(name, b"n"), Unavailable)
    assert talk.sent(name.decode()) == 1
    assert not talk.conversation.bound
    assert talk.say(b"GET", b"k") == b"v"


def test_a_transaction_whose_connection_was_closed_meanwhile_did_not_happen() -> None:
    """A connection that is found closed before EXEC was sent: nothing is sent to another node, which knows nothing of the transaction."""
    talk = begun()
    talk.harness.slot.address = None
    assert isinstance(talk.say(b"EXEC"), Unavailable)
    assert talk.sent("EXEC") == 0


@pytest.mark.parametrize("answer", [GONE, ReplyError("UNCERTAIN it may still happen")])
def test_a_transaction_whose_end_was_sent_may_have_happened(answer: Answer | OSError) -> None:
    """When no answer comes to EXEC, or one that does not know, the outcome is open."""
    talk = begun(answer)
    assert isinstance(talk.say(b"EXEC"), Uncertain)
    assert not talk.conversation.bound


def test_a_write_on_a_connection_that_watches_may_have_happened() -> None:
    """While keys are watched a write has no number, so it is not sent again; a read without an answer is certain to have had no effect."""
    told = []
    for name in (b"INCR", b"GET"):
        talk = Talk(then(b"OK", GONE))
        talk.say(b"WATCH", b"k")
        told.append(type(talk.say(name, b"k")))
        assert talk.sent(name.decode()) == 1
    assert told == [Uncertain, Unavailable]


def test_commands_that_suppress_replies_are_refused() -> None:
    """CLIENT REPLY, SYNC and the like, and UNSUBSCRIBE where nothing is subscribed, are not sent."""
    talk = Talk(then())
    for words in ((b"client", b"reply", b"off"), (b"MONITOR",), (b"psync", b"?", b"-1"), (b"unsubscribe", b"a", b"b")):
        assert isinstance(talk.say(*words), InvalidRequest)
    assert talk.harness.names() == []


def test_without_any_node_nothing_happened() -> None:
    """When none can be reached in all of the time, the error says so and names the command."""
    talk = Talk(then())
    talk.harness.refusing = set(NODES)
    error = talk.say(b"INCR", b"n")
    assert isinstance(error, Unavailable)
    assert "INCR did not happen" in str(error)


def test_messages_come_until_the_connection_breaks() -> None:
    """A subscription is known by its first answer; a break is told, since messages may be lost."""
    talk = Talk(then([b"subscribe", b"c", 1]))
    first = talk.say(b"SUBSCRIBE", b"c")
    assert subscribed(first if not isinstance(first, RaftkvError) else None)
    assert not subscribed([b"message", b"c", b"hello"])
    steps: Callable[[], object] = lambda: talk.harness.drive(talk.conversation.listen())  # noqa: E731 - it is used once
    talk.harness.step = lambda effect: [[b"message", b"c", b"hello"]]  # type: ignore[method-assign]
    assert steps() == [b"message", b"c", b"hello"]
    talk.harness.step = lambda effect: None  # type: ignore[method-assign]
    assert isinstance(steps(), Unavailable)


def _publishes_again(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(dedicated_protocol, "_ON_CONNECTION", dedicated_protocol._ON_CONNECTION | {"PUBLISH"})


def _goes_on_anywhere(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(DedicatedProtocol, "bound", False)


def _takes_silence_for_no(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(dedicated_protocol, "Uncertain", Unavailable)


@pytest.mark.parametrize(
    ("plant", "caught_by"),
    [
        (_publishes_again, lambda: test_command_outside_a_session_is_sent_once(b"PUBLISH")),
        (_goes_on_anywhere, lambda: test_a_transaction_that_lost_its_connection_did_not_happen(b"INCR")),
        (_goes_on_anywhere, test_a_transaction_whose_connection_was_closed_meanwhile_did_not_happen),
        (_takes_silence_for_no, lambda: test_a_transaction_whose_end_was_sent_may_have_happened(GONE)),
        (_takes_silence_for_no, test_a_write_on_a_connection_that_watches_may_have_happened),
    ],
)
def test_a_planted_fault_is_caught(
    plant: Callable[[pytest.MonkeyPatch], None], caught_by: Callable[[], None], monkeypatch: pytest.MonkeyPatch
) -> None:
    plant(monkeypatch)
    with pytest.raises(AssertionError):
        caught_by()
