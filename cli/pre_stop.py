"""The preStop hook of the Kubernetes pods: ``python -m raftkv_cli.pre_stop NODE STATUS_URL READY_PODS``.

A StatefulSet's rolling update deletes the last pod even while an earlier one is down, and ignores disruption budgets.
The kubelet signals the node only after this hook, which waits while the majority needs the node.

READY_PODS is a name that resolves while any pod is ready and not being deleted. Without such a pod the whole cluster is
stopping, or has no majority left to protect, so the hook ends.
"""

import socket
import sys
import time

import msgspec

from raftkv.codec.status import ClusterStatus
from raftkv_cli.health_check import read_own_page

POLL_SECONDS = 1.0
STATUS_TIMEOUT_SECONDS = 30.0


def is_needed(status: ClusterStatus, node: str) -> bool:
    """Return whether no majority remains without `node`, until a voter that does not count now is back."""
    counting = status.counting_voters
    return node in counting and status.failures_tolerated <= 0 and len(counting) < len(status.voters)


def read_status(url: str) -> ClusterStatus | None:
    """Return the status from the node's admin port, or None if the node gives none."""
    try:
        return msgspec.json.decode(read_own_page(url, STATUS_TIMEOUT_SECONDS), type=ClusterStatus)
    except OSError:
        return None


def may_exist(host: str) -> bool:
    """Return False if the name server says that `host` has no address, and True if it has one or does not answer."""
    try:
        socket.getaddrinfo(host, None)
    except socket.gaierror as error:
        return error.errno == socket.EAI_AGAIN
    return True


def wait_until_dispensable(node: str, url: str, ready_pods: str) -> None:
    """Return once `node` may stop."""
    while (status := read_status(url)) and is_needed(status, node) and may_exist(ready_pods):
        time.sleep(POLL_SECONDS)


if __name__ == "__main__":
    wait_until_dispensable(*sys.argv[1:])
