"""Subscriptions deliver messages in order and report gaps."""

import asyncio
import random
import signal
import socket
import threading
from typing import Any, assert_type

import pytest

from raftkv import InvalidRequest, ReplyError, Unavailable, connect, connect_async
from raftkv.client import Client, Message, Missed, Subscription, aio
from raftkv.client import subscription as subscriptions
from raftkv.client.protocol import Broken, Effect, Exchange, Listen, Open, Outcome
from raftkv.client.replies import Answer
from raftkv.client.subscription import Event, EventFlow, Listener
from raftkv.client.topology import REFRESH_S
from raftkv.client.url import Address
from raftkv_cli.polling import wait_until
from tests.client.conftest import Redis
from tests.client.network import NODES, World, slots_of

CONFIRMED: list[Answer] = [b"subscribe", b"c", 1]


class Script:
    """A listener, and what comes of each of its steps once it is connected."""

    def __init__(self, *outcomes: Outcome) -> None:
        self.world = World(random.Random(1))
        self.core = self.world.core()
        self.slot = self.core.slot()
        self.outcomes = list(outcomes)
        self.effects: list[Effect] = []
        self.members = NODES
        self.lives = 0
        """How often a sign of life is given."""
        self.confirms = False
        """Whether every request is confirmed that has no other outcome."""
        self.listener = Listener(self.core, self.slot, [b"c"], [], 2.0)

    def drive(self, flow: EventFlow) -> Event | None:
        """Carry out a flow."""
        outcome: Outcome = None
        while True:
            try:
                effect = flow.send(outcome)
            except StopIteration as stop:
                event: Event | None = stop.value
                return event
            outcome = self._do(effect)

    def _do(self, effect: Effect) -> Outcome:
        if isinstance(effect, Open):
            self.world.now_s += 0.01
            return None
        if isinstance(effect, Exchange) and b"SLOTS" in effect.data and not effect.count:
            self.outcomes.append([[b"master", 0, []], slots_of(self.members)])
            return []
        if isinstance(effect, Exchange) and (b"HELLO" in effect.data or b"ROLE" in effect.data):
            return [{b"role": b"master"}] if b"HELLO" in effect.data else [[], []]
        if not isinstance(effect, Exchange | Listen):
            self.world.now_s += 0.01
            return None
        self.effects.append(effect)
        if isinstance(effect, Exchange) and b"PING" in effect.data:
            if self.lives:
                self.outcomes.append([b"PONG"])
                self.lives -= 1
            return []
        if self.confirms and isinstance(effect, Exchange):
            return [CONFIRMED]
        outcome = self.outcomes.pop(0) if self.outcomes else []
        if outcome == []:
            self.world.now_s += effect.timeout_s
        return outcome


def test_messages_are_delivered_in_order_and_once() -> None:
    """Those that came with the confirmation too."""
    script = Script(
        [CONFIRMED, [b"message", b"c", b"1"]], [[b"message", b"c", b"2"], [b"pmessage", b"p*", b"p1", b"3"]]
    )
    script.drive(script.listener.begin())
    events = [script.drive(script.listener.next(1.0)) for _ in range(4)]
    assert events == [Message(b"c", b"1"), Message(b"c", b"2"), Message(b"p1", b"3", b"p*"), None]


def test_a_gap_is_reported_before_later_messages() -> None:
    """The connection breaks, behind a message; the subscription is made again, and its first message comes behind `Missed`."""
    script = Script([CONFIRMED], Broken("reset", [[b"message", b"c", b"1"]]), [CONFIRMED, [b"message", b"c", b"2"]])
    script.drive(script.listener.begin())
    events = [script.drive(script.listener.next(1.0)) for _ in range(3)]
    assert events == [Message(b"c", b"1"), Missed("reset"), Message(b"c", b"2")]


@pytest.mark.parametrize("timeout_s", [None, 60.0, 1.0, 0.0])
def test_a_node_that_hangs_is_noticed(timeout_s: float | None) -> None:
    """When nothing comes it is asked for a sign of life; without one the subscription goes on elsewhere. So it is too if each call waits
    for less than that takes."""
    script = Script()
    script.lives, script.confirms = 1, True
    script.drive(script.listener.begin())
    began_s = script.world.now_s
    event = None
    while event is None:
        event = script.drive(script.listener.next(timeout_s))
        assert script.world.now_s < began_s + 60
    assert isinstance(event, Missed)
    assert "did not answer a probe" in event.reason
    sent = [effect.data for effect in script.effects if isinstance(effect, Exchange)]
    assert [b"PING" in data for data in sent] == [False, True, True, False]


def test_a_subscription_hears_of_new_members() -> None:
    """It asks for them while it waits, so it finds another node when those that it began with are gone."""
    script = Script([CONFIRMED])
    script.core.topology.update_members(NODES, script.world.now_s)
    script.drive(script.listener.begin())
    script.world.now_s += REFRESH_S
    script.members = NODES[1:]
    assert script.drive(script.listener.next(0.01)) is None
    assert script.core.topology.members == NODES[1:]


def test_a_sign_of_life_may_wait_for_the_next_call() -> None:
    """A reply that has long been waiting unread does not make the node look dead."""
    script = Script([CONFIRMED], [])
    script.drive(script.listener.begin())
    script.world.now_s += subscriptions.PROBE_INTERVAL_S
    assert script.drive(script.listener.next(0.01)) is None
    assert any(isinstance(effect, Exchange) and b"PING" in effect.data for effect in script.effects)
    script.world.now_s += 60.0
    script.outcomes = [[b"PONG"]]
    assert script.drive(script.listener.next(0.01)) is None
    assert script.slot.address is not None


def test_a_call_takes_its_time_and_no_more() -> None:
    """Asking for a sign of life adds nothing to it, and a call that may not wait looks at what has come."""
    script = Script([CONFIRMED])
    script.drive(script.listener.begin())
    began_s = script.world.now_s
    assert script.drive(script.listener.next(subscriptions.PROBE_INTERVAL_S + 0.5)) is None
    assert script.world.now_s == pytest.approx(began_s + subscriptions.PROBE_INTERVAL_S + 0.5)
    script = Script([CONFIRMED], [[b"message", b"c", b"1"]])
    script.drive(script.listener.begin())
    assert script.drive(script.listener.next(0.0)) == Message(b"c", b"1")


def test_a_refusal_is_retried_or_raised() -> None:
    """Nodes that are overloaded are asked again, until the time is over; another error is final."""
    script = Script([ReplyError("OVERLOADED later")], [CONFIRMED])
    assert script.drive(script.listener.begin()) is None
    script = Script([ReplyError("NOPERM no")])
    with pytest.raises(ReplyError, match="NOPERM"):
        script.drive(script.listener.begin())
    refusals: list[Outcome] = [[ReplyError("CLUSTERDOWN stopping")]] * 1000
    script = Script(*refusals)
    with pytest.raises(Unavailable, match="stopping"):
        script.drive(script.listener.begin())
    with pytest.raises(InvalidRequest):
        Listener(script.core, script.slot, [], [], 1.0)


def test_a_subscription_without_a_confirmation_is_none() -> None:
    """A node that takes the request and says nothing is left."""
    script = Script()
    with pytest.raises(Unavailable):
        script.drive(script.listener.begin())
    assert script.slot.address is None


def test_messages_of_a_failed_attempt_count_as_missed() -> None:
    """It is not delivered behind `Missed`, as if nothing were missing after it."""
    heard: Answer = [b"message", b"c", b"lost"]
    script = Script([CONFIRMED], Broken("reset"), Broken("again", [heard]), [CONFIRMED, [b"message", b"c", b"2"]])
    script.drive(script.listener.begin())
    assert [script.drive(script.listener.next(1.0)) for _ in range(2)] == [Missed("again"), Message(b"c", b"2")]


def test_threads_hear_what_others_publish(redis_server: Redis) -> None:
    """By names and by patterns, as bytes or as text, beside the pool; a break is told, and the subscription goes on."""
    with (
        connect(redis_server.url, max_connections=1, timeout=20) as client,
        connect(redis_server.url, decode_responses=True) as text,
    ):
        with client.subscribe("news", "news", patterns=["user:*"]) as subscription, text.subscribe("news") as decoded:
            assert client.publish("news", "hello") == 2
            client.publish("user:1", b"\xff")
            assert subscription.get(10) == Message(b"news", b"hello")
            assert subscription.get(10) == Message(b"user:1", b"\xff", b"user:*")
            assert decoded.get(10) == Message("news", "hello")
            assert subscription.get(0.05) is None
            client.execute("CLIENT", "KILL", "TYPE", "pubsub")
            assert isinstance(subscription.get(10), Missed)
            client.publish("news", "again")
            assert next(iter(subscription)) == Message(b"news", b"again")
        with client.transaction() as transaction:
            transaction.set("k", 1).publish("news", "nobody")
        assert transaction.results == [True, 0]


def test_tasks_hear_what_others_publish(redis_server: Redis) -> None:
    """The same, awaited."""

    async def main() -> list[object]:
        heard: list[object] = []
        async with (
            connect_async(redis_server.url, decode_responses=True) as client,
            client.subscribe("c") as subscription,
        ):
            assert await subscription.get(0.05) is None
            threading.Thread(target=_publish, args=(redis_server,)).start()
            async for event in subscription:
                heard.append(event)
                if len(heard) == 3:
                    return heard
        return heard

    assert asyncio.run(main()) == [Message("c", str(number)) for number in range(3)]


def test_cancelling_a_wait_loses_no_message(redis_server: Redis) -> None:
    """A task that is cancelled while it waits leaves the connection, and what comes on it, to the next one."""

    async def main() -> None:
        async with connect_async(redis_server.url) as client, client.subscribe("c") as subscription:
            for number in range(3):
                with pytest.raises(TimeoutError):
                    async with asyncio.timeout(0.05):
                        await subscription.get()
                assert await client.publish("c", number) == 1
                assert await subscription.get(10) == Message(b"c", b"%d" % number)

    asyncio.run(main())


def test_a_connection_that_listens_to_nothing_yet_is_left_to_nobody() -> None:
    """If a reader is cancelled while resubscribing, the next uses a new connection and learns of the interruption."""
    script = Script([CONFIRMED], Broken("reset"), [b"PONG"])
    script.drive(script.listener.begin())
    flow = script.listener.next(None)
    outcome: Outcome = None
    while not isinstance(effect := flow.send(outcome), Listen) or script.outcomes:
        outcome = script._do(effect)
    flow.close()
    assert script.slot.address is None
    script.outcomes = [[CONFIRMED, [b"message", b"c", b"1"]]]
    assert [script.drive(script.listener.next(1.0)) for _ in range(2)] == [Missed("reset"), Message(b"c", b"1")]


def test_one_pattern_is_not_several_letters(redis_server: Redis) -> None:
    """One that is given without a list around it is whole: its star alone would fit every channel."""

    async def main() -> None:
        async with connect_async(redis_server.url) as client, client.subscribe(patterns="user:*") as subscription:
            assert [await client.publish(channel, "m") for channel in ("other", "user:1")] == [0, 1]
            assert await subscription.get(10) == Message(b"user:1", b"m", b"user:*")

    asyncio.run(main())
    with connect(redis_server.url) as client, client.subscribe(patterns=b"user:*"):
        assert [client.publish(channel, "m") for channel in ("other", "user:1")] == [0, 1]


def test_a_subscription_that_was_closed_connects_no_more(redis_server: Redis) -> None:
    """An iterator in another thread or task ends, and keeps no connection."""
    with connect(redis_server.url) as client:
        subscription = client.subscribe("c")
        thread = threading.Thread(target=lambda: list(subscription))
        thread.start()
        assert client.publish("c", "last") == 1
        subscription.close()
        thread.join(20)
        assert not thread.is_alive()
        with pytest.raises(Unavailable, match="closed"):
            subscription.get(0.01)
        wait_until("the connection is closed", lambda: client.execute("PUBSUB", "NUMSUB", "c") == [b"c", 0], 10)

    async def main() -> None:
        async with connect_async(redis_server.url) as client, client.subscribe("c") as subscription:

            async def listen() -> int:
                return len([event async for event in subscription])

            task = asyncio.create_task(listen())
            assert await client.ping() == b"PONG"
            subscription.close()
            assert await asyncio.wait_for(task, 20) == 0

    asyncio.run(main())


def test_a_client_that_is_closed_ends_its_subscriptions(redis_server: Redis) -> None:
    client = connect(redis_server.url, timeout=20)
    subscription, view = client.subscribe("closing"), client.within(10).subscribe("closing")
    threads = [threading.Thread(target=lambda one=one: list(one), daemon=True) for one in (subscription, view)]
    for thread in threads:
        thread.start()
    client.close()
    for thread in threads:
        thread.join(10)
        assert not thread.is_alive()
    with pytest.raises(Unavailable, match="this client has been closed"):
        subscription.get(0.01)

    async def main() -> None:
        client = connect_async(redis_server.url, timeout=20)
        async with client.subscribe("closing") as subscription:

            async def listen() -> int:
                return len([event async for event in subscription])

            task = asyncio.create_task(listen())
            await client.ping()
            client.close()
            assert await asyncio.wait_for(task, 10) == 0
            with pytest.raises(Unavailable, match="this client has been closed"):
                await subscription.get(0.01)

    asyncio.run(main())
    with connect(redis_server.url) as other:
        wait_until("no connection is left", lambda: other.execute("PUBSUB", "NUMSUB", "closing") == [b"closing", 0], 10)


def test_a_handler_of_signals_may_close_the_client(redis_server: Redis) -> None:
    """So a program ends that does nothing but listen in its main thread."""
    with connect(redis_server.url) as client:
        before = signal.signal(signal.SIGALRM, lambda *_: client.close())
        try:
            subscription = client.subscribe("c")
            signal.setitimer(signal.ITIMER_REAL, 0.05)
            assert list(subscription) == []
        finally:
            signal.signal(signal.SIGALRM, before)


def test_a_subscription_that_is_closed_while_it_connects_stays_without(
    redis_server: Redis, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Its connection broke, and the client is closed before there is another: that one is given up as soon as it is there."""
    connecting, closed = threading.Event(), threading.Event()

    def slowly(address: Address, timeout_s: float) -> socket.socket:
        connecting.set()
        assert closed.wait(20)
        return socket.create_connection((address.host, address.port), timeout_s)

    async def main() -> None:
        connecting, closed = asyncio.Event(), asyncio.Event()
        connect_at_once = aio._connect

        async def slowly(*where: Any) -> Any:
            connecting.set()
            await closed.wait()
            return await connect_at_once(*where)

        async with connect_async(redis_server.url, timeout=20) as client, client.subscribe("closing") as subscription:
            task = asyncio.create_task(anext(aiter(subscription), None))
            monkeypatch.setattr(aio, "_connect", slowly)
            await asyncio.to_thread(other.execute, "CLIENT", "KILL", "TYPE", "pubsub")
            await connecting.wait()
            client.close()
            closed.set()
            assert await asyncio.wait_for(task, 10) is None

    with connect(redis_server.url) as other, connect(redis_server.url, timeout=20) as client:
        subscription = client.subscribe("closing")
        subscription._conn._connect = slowly
        heard: list[object] = []
        thread = threading.Thread(target=lambda: heard.extend(subscription), daemon=True)
        thread.start()
        other.execute("CLIENT", "KILL", "TYPE", "pubsub")
        assert connecting.wait(20)
        client.close()
        closed.set()
        thread.join(10)
        assert not thread.is_alive()
        assert heard == []
        asyncio.run(main())
        assert other.execute("PUBSUB", "NUMSUB", "closing") == [b"closing", 0]
        wait_until("no connection is left", lambda: redis_server.client_count() == 1, 10)


def _publish(redis_server: Redis) -> None:
    with connect(redis_server.url) as client:
        for number in range(3):
            client.publish("c", number)


def test_without_word_of_what_is_missing_these_tests_fail(monkeypatch: pytest.MonkeyPatch) -> None:
    """A subscription that goes on silently after a break, or that never asks for a sign of life, is noticed."""
    monkeypatch.setattr(subscriptions, "PROBE_INTERVAL_S", 1e9)
    with pytest.raises(AssertionError):
        test_a_node_that_hangs_is_noticed(1.0)
    monkeypatch.undo()

    def silent(self: Listener) -> EventFlow:
        yield from self._core.retry(self._subscribe, self._core.clock() + 1)
        return None

    monkeypatch.setattr(Listener, "begin", silent)
    with pytest.raises(AssertionError):
        test_a_gap_is_reported_before_later_messages()


def types_of_subscriptions(client: Client[str]) -> None:
    """What a type checker makes of them. Checked and never run."""
    assert_type(client.subscribe("c"), Subscription[str])
    assert_type(client.subscribe("c").get(), Message[str] | Missed | None)
