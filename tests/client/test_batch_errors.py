"""The single error raised for a batch is true of all its commands, and no outcome is lost."""

import asyncio
import time
from typing import Any

import pytest

from raftkv import connect, connect_async
from raftkv.client import Message, Transaction
from raftkv.client.command import AnyCommand, Kind, write
from raftkv.client.pipeline import any_command
from raftkv.client.protocol import Broken, Effect, Exchange, Outcome
from raftkv.client.replies import as_done
from raftkv.client.subscription import decode_event
from raftkv.errors import (
    Busy,
    RaftkvError,
    ReplyError,
    Unavailable,
    Uncertain,
    Undecodable,
    UnderReplicated,
    WatchFailed,
)
from tests.client.scripted_nodes import GET, INCR, ClientHarness, attempt

NOT_READ = Unavailable("no leader; GET did not happen")
NOT_DONE = Busy("INCR did not happen")


def test_commands_after_a_protocol_error_are_not_applied() -> None:
    """It says so of the first of three commands and closes the connection: the others are done at another node, none is uncertain."""
    harness = ClientHarness()
    harness.do(INCR)
    step = harness.step

    def closing(effect: Effect) -> Outcome:
        if isinstance(effect, Exchange) and effect.count == 3:
            return Broken("reset", [ReplyError("ERR Protocol error: invalid multibulk length")])
        return step(effect)

    harness.step = closing  # type: ignore[method-assign]
    refused, *others = harness.do(INCR, INCR, INCR)
    assert isinstance(refused, ReplyError)
    assert others == [2, 3]


@pytest.mark.parametrize(
    ("outcomes", "kind"),
    [
        ([1, NOT_READ, 2], Uncertain),
        ([1, b"1", NOT_DONE], Uncertain),
        ([NOT_DONE, NOT_READ, Uncertain("it may have happened")], Uncertain),
        ([ReplyError("WRONGTYPE no number"), b"1", Uncertain("it may have happened")], Uncertain),
        ([UnderReplicated("n2 does not have it"), b"1", NOT_DONE], Uncertain),
        ([UnderReplicated("n2 does not have it"), b"1", 2], UnderReplicated),
        ([NOT_DONE, b"1", NOT_DONE], Busy),
        ([NOT_DONE, NOT_READ, NOT_DONE], Busy),
        ([ReplyError("WRONGTYPE no number"), b"1", 1], ReplyError),
    ],
)
def test_an_error_of_a_pipeline_speaks_for_all_of_it(
    outcomes: list[Any], kind: type[RaftkvError], monkeypatch: pytest.MonkeyPatch
) -> None:
    """A definite error invites a retry of the whole pipeline, which would repeat any part that was applied."""
    client = connect("raftkv://127.0.0.1:1")
    monkeypatch.setattr(client, "_perform", lambda commands, timeout: outcomes)
    with pytest.raises(kind) as caught:
        client.pipeline().incr("paid").get("paid").incr("total").execute()
    assert type(caught.value) is kind
    assert client.pipeline().incr("paid").get("paid").incr("total").execute(raise_on_error=False) == outcomes
    client._pool.core._kinds = {"INCR": Kind.WRITE, "GET": Kind.READ}
    with pytest.raises(kind):
        client.pipeline().incr("paid").add("GET", "paid").add("INCR", "total").execute()

    async def perform(commands: list[AnyCommand], timeout_s: float | None) -> list[Any]:
        return outcomes

    async def main() -> None:
        awaited = connect_async("raftkv://127.0.0.1:1")
        monkeypatch.setattr(awaited, "_perform", perform)
        await awaited.pipeline().incr("paid").get("paid").incr("total").execute()

    with pytest.raises(kind):
        asyncio.run(main())


def test_an_answer_that_is_no_text_takes_no_other_along(monkeypatch: pytest.MonkeyPatch) -> None:
    """What was popped in the same pipeline is nowhere else. The error has what could not be decoded."""
    client = connect("raftkv://127.0.0.1:1", decode_responses=True)
    monkeypatch.setattr(client, "_perform", lambda commands, timeout: [b"job", b"\xff\x00"][-len(commands) :])
    job, image = client.pipeline().lpop("jobs").get("image").execute(raise_on_error=False)
    assert job == "job"
    assert isinstance(image, Undecodable)
    assert image.stored == b"\xff\x00"
    with pytest.raises(Undecodable, match="not UTF-8"):
        client.lpop("images")
    message = Message(b"c", b"\xff")
    with pytest.raises(Undecodable, match="not UTF-8") as caught:
        decode_event(message, decode=True)
    assert caught.value.stored is message


def test_a_rejected_login_keeps_earlier_results() -> None:
    """The password is changed in the middle of a pipeline: what had happened is told."""
    harness = ClientHarness()
    harness.do(INCR)
    step = harness.step
    refused: list[bool] = []

    def refusing(effect: Effect) -> Outcome:
        if isinstance(effect, Exchange) and refused:
            return [ReplyError("WRONGPASS no")]
        if isinstance(effect, Exchange):
            refused.append(True)
            return [2, ReplyError("CLUSTERDOWN no leader")]
        return step(effect)

    harness.step = refusing  # type: ignore[method-assign]
    first, second = harness.do(INCR, INCR)
    assert first == 2
    assert isinstance(second, Unavailable)
    assert "WRONGPASS" in str(second)


def test_a_rejected_login_keeps_the_transaction_results() -> None:
    """It has happened when what it publishes is refused."""
    harness = ClientHarness()
    begun = attempt(harness)
    step = harness.step
    happened: list[bool] = []

    def refusing(effect: Effect) -> Outcome:
        if isinstance(effect, Exchange) and happened:
            return [ReplyError("WRONGPASS no")]
        outcome = step(effect)
        if isinstance(effect, Exchange) and b"RAFTKV.EXEC" in effect.data:
            happened.append(True)
            harness.slot.address = None
        return outcome

    harness.step = refusing  # type: ignore[method-assign]
    first, second = harness.drive(begun.commit([INCR, any_command(("PUBLISH", "c", "m"))]))
    assert first == 1
    assert isinstance(second, Unavailable)
    assert "WRONGPASS" in str(second)


def test_a_write_whose_answer_does_not_fit_may_have_happened() -> None:
    """It was answered, so it is no error that says that nothing happened."""
    harness = ClientHarness()
    [outcome] = harness.do(write(as_done, "INCR", "n"))
    assert isinstance(outcome, Uncertain)
    assert harness.do(INCR) == [2]


@pytest.mark.parametrize("answer", [ReplyError("FORGOTTEN applied before"), b"nonsense"])
def test_a_number_that_was_used_is_given_to_no_other_command(answer: bytes | ReplyError) -> None:
    """Else that would be answered what the first was, and never happen."""
    harness = ClientHarness()
    harness.do(INCR)
    session = harness.slot.session.name
    harness.script = lambda request: answer if request[2:3] == [b"2"] else ReplyError("CLUSTERDOWN no leader")
    outcomes = harness.do(INCR, INCR, timeout_s=0.5)
    assert [type(outcome) for outcome in outcomes] == [Uncertain, Unavailable]
    assert harness.slot.session.name != session


def test_all_of_a_repeated_transaction_has_one_deadline() -> None:
    """To watch, to read and to execute take no longer together than was asked for."""
    client = connect("raftkv://127.0.0.1:1")
    assert 2 < client.transact(lambda transaction: transaction._end_s - time.monotonic(), timeout=3) <= 3
    harness = ClientHarness()
    began_s = harness.world.now_s
    begun = attempt(harness, b"n", end_s=began_s + 5.0)
    harness.world.now_s += 4.0
    harness.world.down = set(harness.world.nodes)
    [outcome] = harness.drive(begun.look(GET))
    assert isinstance(outcome, Unavailable)
    assert isinstance(harness.drive(begun.commit([INCR])), Unavailable)
    assert harness.world.now_s < began_s + 5.5


def test_a_transaction_is_not_begun_again_without_time_for_it(monkeypatch: pytest.MonkeyPatch) -> None:
    """Repeated conflicts end in a definite error, not in an attempt that times out halfway."""
    client = connect("raftkv://127.0.0.1:1")
    now_s = 0.0
    attempts = 0

    def work(transaction: Transaction[bytes]) -> None:
        nonlocal now_s, attempts
        now_s += 2.0
        attempts += 1
        raise WatchFailed("a watched key has changed")

    with monkeypatch.context() as patch:
        patch.setattr(time, "monotonic", lambda: now_s)
        with pytest.raises(WatchFailed):
            client.transact(work, timeout=5)
    assert attempts == 2
