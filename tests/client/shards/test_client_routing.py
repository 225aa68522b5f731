"""The client's routing against two scripted groups, without sockets or a clock."""

import random

import msgspec
import pytest

from raftkv.client.command import read, write
from raftkv.client.protocol import Broken, ClientProtocol, Exchange, Open, Pause, Via
from raftkv.client.replies import ReplyReader, as_is
from raftkv.client.shards import routing
from raftkv.client.slot_map import SlotMap, status_in
from raftkv.client.url import parse_url
from raftkv.codec.status import GroupNode, GroupStatus, ShardStatus
from raftkv.errors import ReplyError, Unavailable, Uncertain

INCR = write(as_is, "INCR", "a")
"""The split moves its key."""
DBSIZE, FLUSHDB = read(as_is, "DBSIZE"), write(as_is, "FLUSHDB")


def status(group="home", **slots):
    groups = [GroupStatus(name, *ends, [GroupNode("n", "", f"{name}:1")]) for name, ends in slots.items()]
    return ShardStatus("f", group, "open", groups)


class World:
    """A client and the groups, whose host names are their names. `after_write` runs in place of a write's reply."""

    def __init__(self, seeds="home:1"):
        self.now_s, self.is_split, self.down, self.after_write = 0.0, False, {}, None
        self.applied, self.sessions, self.hosts, self.round_trips = [], {}, {}, 0
        rng = random.Random(1)
        self.core = ClientProtocol(parse_url(f"raftkv://{seeds}"), lambda: self.now_s, rng, rng.randbytes)
        self.slot = self.core.slot()

    def run(self, *commands):
        flow, outcome = routing.perform(self.core, self.slot, commands, 5.0), None
        try:
            while True:
                outcome = self._do(self.slot, flow.send(outcome))
        except StopIteration as stop:
            return stop.value

    def _do(self, slot, effect):
        self.now_s += effect.seconds if isinstance(effect, Pause) else 0.001
        match effect:
            case Via(branch, inner):
                return self._do(branch, inner)
            case Open(address):
                self.hosts[slot] = address.host
            case Exchange(data, count):
                if self.now_s < self.down.get(self.hosts[slot], 0):
                    return Broken("down")
                reader, requests, before = ReplyReader(), [], len(self.applied)
                reader.feed(data)
                reader.take(requests, count)
                self.round_trips += 1
                answers = [self._answer(self.hosts[slot], request) for request in requests]
                if len(self.applied) == before or self.after_write is None:
                    return answers
                self.after_write = self.after_write()
                return Broken("the reply was lost")
        return None

    def _answer(self, group, request):
        match request:
            case [b"HELLO", *_]:
                hello = {b"cluster": group.encode(), b"role": b"master", b"group": group.encode()}
                return hello | ({b"family": b"f"} if self.is_split else {})
            case [b"ROLE"]:
                return [b"master"]
            case [b"RAFTKV.SHARDS"] if self.is_split:
                return msgspec.json.encode(status(group, home=(0, 8191), child=(8192, 16383)))
            case [b"RAFTKV.SESSION", name]:
                self.sessions[group, name] = {}
                return b"OK"
            case [b"RAFTKV.ONCE", name, number, _, *command]:
                replies = self.sessions.get((group, name), {number: ReplyError("NOSESSION")})
                return replies.get(number) or replies.setdefault(number, self._apply(group, command))
            case [b"DBSIZE" | b"PING"]:
                return 1
        return None

    def _apply(self, group, command):
        if self.is_split and group == "home" and command[1:] == [b"a"]:
            return ReplyError("MOVED 15495 child:1")
        self.applied.append(group)
        return len(self.applied)


def test_a_lost_reply_is_sought_only_at_the_same_group():
    """Even once the client knows that the slot has moved, and even if the outcome can no longer be learned."""
    for loses_session in (False, True):
        world = World("home:1,child:1")
        world.down["child"] = 99

        def split(world=world, loses_session=loses_session):
            world.is_split, world.down = True, {"home": world.now_s + 2}
            world.sessions = {} if loses_session else world.sessions

        world.after_write = split
        [outcome] = world.run(INCR)
        assert world.core.map.is_split
        assert world.applied == ["home"]
        assert isinstance(outcome, Uncertain) if loses_session else outcome == 1


def test_a_stale_map_costs_only_a_redirect():
    """A write follows its logged MOVED, and a command for all keys finds the new group."""
    for command, result, applied in ((INCR, 2, ["child"]), (DBSIZE, 2, []), (FLUSHDB, 2, ["home", "child"])):
        world = World()
        world.run(INCR)
        world.is_split = True
        assert (world.run(command), world.applied[1:]) == ([result], applied)


def test_an_unsharded_cluster_needs_one_round_trip():
    """The request for the map travels with the command."""
    world = World()
    world.run(INCR)
    for commands in ([INCR], [INCR, INCR], [DBSIZE], [DBSIZE, DBSIZE], [FLUSHDB]):
        world.round_trips = 0
        world.run(*commands)
        assert world.round_trips == 1


def test_a_group_that_is_down_fails_only_its_commands():
    """A new client does not wait for home. A command for all groups fails as a whole, and changes nothing."""
    world = World("child:1")
    world.is_split, world.down = True, {"home": 999}
    assert world.run(INCR) == [1]
    assert world.now_s < 0.1
    assert [*map(type, world.run(write(as_is, "INCR", "b"), INCR))] == [Unavailable, int]
    world.down = {"child": 999}
    assert [*map(type, world.run(DBSIZE) + world.run(FLUSHDB) + world.run(INCR))] == [Unavailable] * 3
    assert world.applied == ["child"] * 2
    assert world.run(read(as_is, "PING")) == [1]


def test_maps_merge_in_any_order():
    """Two groups have split, and neither knows of the other's split yet."""
    reports = [
        status(home=(0, 8191), a=(8192, 16383)),
        status(home=(0, 4095), b=(4096, 8191), a=(8192, 16383)),
        status(home=(0, 8191), c=(8192, 9000), a=(9001, 16383)),
    ]
    for order in (reports, reports[::-1]):
        known = SlotMap()
        for report in order:
            known.learn(report)
        assert [*map(known.owner, (0, 4096, 9000, 9001))] == ["home", "b", "c", "a"]


@pytest.mark.parametrize(
    "reply", [[], status(), status(home=(0, 5)), status(a=(0, 16383)), status(home=(0, 20000), a=(20001, 16383))]
)
def test_an_invalid_map_is_ignored(reply):
    """A map must cover each slot once."""
    assert status_in(msgspec.json.encode(reply)) is None
