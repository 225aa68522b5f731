"""Patroni's Raft store on raftkv, as three processes."""

import json
import subprocess
import sys
from functools import partial
from pathlib import Path

import pytest

from raftkv_cli.polling import wait_until
from tests.objects.syncobj.conftest import SECONDS, addresses

CONFIG = "/service/test/config"


def ask(process, *call):
    """Return the result of a method, given by its name and arguments, in a store's process."""
    process.stdin.write(json.dumps(call) + "\n")
    process.stdin.flush()
    return json.loads(process.stdout.readline())


@pytest.fixture
def start(tmp_path):
    """Starts the store with a number from 0 to 2. The first has every import changed, the others only one."""
    places, processes = addresses(3), []

    def one(number):
        others = [place for place in places if place != places[number]]
        arguments = ["first" if number else "every", str(tmp_path), places[number], *others]
        command = [sys.executable, "-m", "tests.objects.syncobj.patroni_store", *arguments]
        root = Path(__file__).parents[3]
        processes.append(subprocess.Popen(command, cwd=root, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True))
        return processes[-1]

    yield one
    for process in processes:
        process.kill()
        process.communicate()


def agreed(stores):
    """Wait until the stores have the same data, including its indexes, and return it."""

    def same():
        first, *others = [ask(store, "data") for store in stores]
        return first if all(other == first for other in others) else None

    return wait_until("the stores agree", same, SECONDS)


@pytest.mark.long
def test_three_stores_agree_expire_a_dead_leaders_key_and_survive_a_kill(start):
    """The killed process holds Patroni's leader key and leads Raft. The journal is compacted while it is down."""
    stores = [start(number) for number in range(3)]
    for number, store in enumerate(stores):
        wait_until("it is ready", partial(ask, store, "store.isReady"), SECONDS)
        assert ask(store, "dcs.touch_member", {"number": number})
        assert ask(store, "dcs.set_config_value", str(number))
    version = agreed(stores)[CONFIG]["index"]
    assert ask(stores[0], "dcs.set_config_value", "3", version)
    assert not ask(stores[1], "dcs.set_config_value", "4", version)
    assert len(ask(stores[0], "members")) == 3

    leader = wait_until("one leads", lambda: [one for one in stores if ask(one, "store._isLeader")], SECONDS)[0]
    first, second = (store for store in stores if store is not leader)
    ask(leader, "dcs.set_ttl", 2)
    assert ask(leader, "dcs.attempt_to_acquire_leader")
    leader.kill()
    wait_until("the dead leader's key has expired", partial(ask, first, "dcs.attempt_to_acquire_leader"), SECONDS)
    assert not ask(second, "dcs.attempt_to_acquire_leader")

    ask(first, "store.forceLogCompaction")
    wait_until("the journal is compacted", lambda: ask(first, "store._getRaftLogSize") == 1, SECONDS)
    restarted = start(stores.index(leader))
    assert CONFIG in ask(restarted, "data_at_start")
    assert agreed([restarted, first, second])[CONFIG]["value"] == "3"
    assert ask(restarted, "dcs.set_history_value", "[]")
