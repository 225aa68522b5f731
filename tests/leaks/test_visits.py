"""After any number of visits, a node is silent, dials no one, and has the same members, threads and descriptors."""

import gc
import logging
import select
import socket
import sys
import threading
from contextlib import ExitStack, suppress
from pathlib import Path

import pytest

import raftkv
from raftkv.coordination import keeper
from raftkv.net import loopback
from raftkv_cli.devcluster.processes import HOST
from raftkv_cli.polling import WaitTimeout
from tests.leaks.sites import SITES, new_node
from tests.objects.syncobj.conftest import addresses
from tests.waiting import DEADLINE_SECONDS, wait_until

pytestmark = [pytest.mark.long, pytest.mark.usefixtures("own_logging")]
on_linux = pytest.mark.skipif(sys.platform != "linux", reason="needs Linux")


def eventually_empty(probe):
    """Like `wait_until`, but a failure shows what is left."""
    with suppress(WaitTimeout):
        wait_until("nothing to be left", lambda: not probe())
        return
    assert not probe()


def activity(site, peers, caplog, idle_s):
    """Return what is logged in `idle_s`, what this process dials, and which former visitors' `peers` any process dials."""
    dials, connect, earlier = [], socket.socket.connect, set(site.log().splitlines())
    caplog.clear()
    with ExitStack() as stack, pytest.MonkeyPatch.context() as patch:
        patch.setattr(socket.socket, "connect", lambda own, address: dials.append(address) or connect(own, address))
        listeners = [stack.enter_context(socket.create_server((HOST, int(peer.partition(":")[2])))) for peer in peers]
        dials += [listener.getsockname() for listener in select.select(listeners, [], [], idle_s)[0]]
    return [*dials, *caplog.messages, *set(site.log().splitlines()) - earlier]


def counts(site):
    """RocksDB's live tables do not count: each restart adds one, until a compaction merges them.

    Nor do the sockets by which this test reserves the visitors' ports.
    """

    def listed(kind):
        return [path for pid in ("self", *site.pids) for path in Path(f"/proc/{pid}/{kind}").iterdir()]

    gc.collect()
    descriptors = -len(loopback._reservations)
    for link in listed("fd"):
        with suppress(FileNotFoundError):
            descriptors += link.readlink().suffix != ".sst"
    return {"descriptors": descriptors, "threads": len(listed("task")), "members": len(site.members())}


def check_visits(way, directory, caplog, visits, idle_s):
    caplog.set_level(logging.INFO, "raftkv")
    peers = []

    def visit_until(number):
        while len(peers) < number:
            peers.extend(addresses(1))
            site.visit(peers[-1])
        eventually_empty(lambda: activity(site, set(peers), caplog, idle_s))

    with SITES[way](directory) as site:
        visit_until(visits[0])
        before = counts(site)
        visit_until(visits[1])
        eventually_empty(
            lambda: {kind: (before[kind], now) for kind, now in counts(site).items() if now > before[kind]}
        )


@on_linux
@pytest.mark.sample(3)
@pytest.mark.parametrize("way", SITES)
def test_6_visits_leave_no_more_than_3(way, tmp_path, caplog):
    check_visits(way, tmp_path, caplog, (3, 6), idle_s=2)


@on_linux
@pytest.mark.exhaustive
@pytest.mark.timeout(900)
@pytest.mark.parametrize("way", SITES)
def test_100_visits_leave_no_more_than_10(way, tmp_path, caplog):
    check_visits(way, tmp_path, caplog, (10, 100), idle_s=15)


def test_a_released_lock_leaves_no_thread_after_its_node_has_closed(monkeypatch):
    monkeypatch.setattr(keeper, "_REVOKE_FOR_S", 2 * DEADLINE_SECONDS)
    before = set(threading.enumerate())
    with new_node() as node, raftkv.Lock(node, "lock"):
        pass
    eventually_empty(lambda: set(threading.enumerate()) - before)
