"""raftkv with a delay between its nodes, so that latency counts sequential round trips."""

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from raftkv.testing.fault_proxy import Impairment, Links
from raftkv_bench.systems.raftkv import Raftkv
from raftkv_bench.systems.servers import HOST


@contextmanager
def delayed_cluster(version: type[Raftkv], directory: Path, round_trip_s: float) -> Iterator[Raftkv]:
    """Run a cluster of `version` whose peer connections pass through proxies. Clients connect directly."""
    servers = version(directory)
    with Links({node.name: f"{HOST}:{node.peer_port}" for node in servers.nodes}) as links:
        servers.peer_proxies = links.addresses
        with servers:
            links.impose(Impairment(delay_s=round_trip_s / 2), links.pairs)
            yield servers
