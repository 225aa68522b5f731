"""A request counts as rejected only if it cannot have written. `raftkv import redis --follow` relies on that."""

import pytest

from raftkv.kv.acl.check import Denial
from raftkv.kv.commands.table import too_new_text
from raftkv.kv.replies import Failure
from raftkv.node.router.scripts.feature import BUSY
from raftkv.node.router.stats import CommandStatistics
from raftkv.node.router.users.guard import NO_LOGIN

TOO_NEW = Failure("ERR", too_new_text(7, 6))


@pytest.mark.parametrize(
    ("command", "failure", "is_rejected"),
    [
        (b"set", NO_LOGIN, True),
        (b"set", BUSY, True),
        (b"set", Denial("key", b"k").failure, True),
        (b"eval", Denial("command", b"eval").failure, True),
        (b"hsetex", TOO_NEW, True),
        (b"set", Failure("UNCERTAIN", "the outcome was lost"), False),
        (b"eval", Denial("key", b"k").in_script, False),
        (b"eval", Failure("BUSY", "the script's own error"), False),
        (b"eval", TOO_NEW, False),
    ],
)
def test_a_refusal_is_not_a_call(command, failure, is_rejected):
    statistics = CommandStatistics()
    counters = statistics.counters_for([command])
    statistics.answered_one(counters, failure, 0)
    assert (counters.calls, counters.failed, counters.rejected) == ((0, 0, 1) if is_rejected else (1, 1, 0))
