"""Which outcome a client records for each reply, and which transactions it is given."""

from collections import Counter
from itertools import count
from random import Random
from unittest import mock

import pytest

from raftkv.client.direct import DirectConnection, Unreachable
from raftkv.errors import ReplyError, Unavailable, Uncertain, WatchFailed
from raftkv_cli.chaos.append import protocols
from raftkv_cli.chaos.append.generator import MAX_APPENDS, Lists
from raftkv_cli.chaos.append.history import Append, Outcome, Read
from raftkv_cli.chaos.append.protocols import PROTOCOLS, NotCommitted

LAST_REPLIES = {
    "CLUSTERDOWN": (ReplyError("CLUSTERDOWN no leader"), Outcome.FAILED, True),
    "EXECABORT": (ReplyError("EXECABORT discarded"), Outcome.FAILED, True),
    "full disk": (ReplyError(f"ERR accepted again {protocols.SCRIPT_WITHOUT_SPACE}"), Outcome.FAILED, True),
    "UNCERTAIN": (ReplyError("UNCERTAIN timed out"), Outcome.UNKNOWN, True),
    "no reply": (Unreachable("closed"), Outcome.UNKNOWN, True),
    "ERR": (ReplyError("ERR internal error; the script had no effect"), Outcome.UNKNOWN, False),
    "error in the array": ([ReplyError("OVERLOADED later")], Outcome.UNKNOWN, False),
    "nil without WATCH": (None, Outcome.UNKNOWN, False),
}
"""Each reply, with the outcome and whether a fault explains it."""


class Scripted(DirectConnection):
    """A connection that answers each command with the reply for its name, or else with OK."""

    def __init__(self, **replies: object) -> None:
        self.replies = replies
        self.sent: list[str] = []

    def pipeline(self, commands):
        self.sent += [command[0] for command in commands]
        answers = [self.replies.get(command[0], b"OK") for command in commands]
        for answer in answers:
            if isinstance(answer, Unreachable):
                raise answer
        return answers


def failure(via: str, connection: Scripted, *operations: Append | Read) -> NotCommitted:
    with pytest.raises(NotCommitted) as raised:
        PROTOCOLS[via](connection, operations)
    return raised.value


@pytest.mark.parametrize("case", LAST_REPLIES)
@pytest.mark.parametrize("via", PROTOCOLS)
def test_the_last_reply_decides_the_outcome(via: str, case: str) -> None:
    reply, outcome, is_expected = LAST_REPLIES[case]
    connection = Scripted(**{{"single": "RPUSH", "lua": "EVAL"}.get(via, "EXEC"): reply})
    error = failure(via, connection, Append(1, 1))
    assert (error.outcome, error.is_expected) == (outcome, is_expected)


@pytest.mark.parametrize(("via", "command"), [("stepwise-multi", "RPUSH"), ("watch", "LRANGE"), ("watch", "MULTI")])
def test_a_transaction_whose_exec_was_not_sent_has_failed(via: str, command: str) -> None:
    connection = Scripted(**{command: Unreachable("closed")})
    assert failure(via, connection, Read(1, None), Append(1, 1)).outcome is Outcome.FAILED
    assert "EXEC" not in connection.sent


def test_a_changed_watched_key_is_a_failure() -> None:
    error = failure("watch", Scripted(LRANGE=[], EXEC=None), Read(1, None), Append(1, 1))
    assert (error.outcome, error.is_expected) == (Outcome.FAILED, True)


def test_watch_queues_only_the_reads_that_follow_an_own_append() -> None:
    connection = Scripted(LRANGE=[b"7"], EXEC=[2, [b"7", b"1"]])
    results = protocols.watch(connection, [Append(1, 1), Read(2, None), Read(1, None)])
    assert results == [Append(1, 1), Read(2, (7,)), Read(1, (7, 1))]
    assert connection.sent == ["WATCH", "LRANGE", "MULTI", "RPUSH", "LRANGE", "EXEC"]


@pytest.mark.parametrize(
    ("error", "outcome"),
    [
        (WatchFailed("changed"), Outcome.FAILED),
        (Unavailable("no leader"), Outcome.FAILED),
        (LAST_REPLIES["full disk"][0], Outcome.FAILED),
        (Uncertain("timed out"), Outcome.UNKNOWN),
    ],
)
def test_the_error_of_transact_decides_the_outcome(error: Exception, outcome: Outcome) -> None:
    with mock.patch.object(protocols, "ReplicatedDict"), pytest.raises(NotCommitted) as raised:
        protocols.transact(mock.Mock(transact=mock.Mock(side_effect=error)), [Append(1, 1)])
    assert (raised.value.outcome, raised.value.is_expected) == (outcome, True)


def test_elements_are_unique_and_long_lists_retire() -> None:
    keys, rng = count(), Random(1)
    pools = [Lists(keys), Lists(keys)]
    operations = [each for _ in range(500) for pool in pools for each in pool.transaction(rng, 4, read_only=False)]
    appends = [each for each in operations if isinstance(each, Append)]
    assert len(set(appends)) == len(appends)
    assert max(Counter(each.key for each in appends).values()) == MAX_APPENDS
    assert {each.key for each in operations} == {*pools[0].keys, *pools[1].keys}
    assert all(isinstance(each, Read) for _ in range(20) for each in pools[0].transaction(rng, 4, read_only=True))
