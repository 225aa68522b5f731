"""Queries about the state of a running node."""

import urllib.error
import urllib.request

from raftkv_cli.devcluster.processes import NodeSpec
from tests.e2e.cluster import Cluster


def get(spec: NodeSpec, page: str) -> tuple[int, str]:
    """Status and body of a page of the node's administration port."""
    try:
        with urllib.request.urlopen(f"http://{spec.admin}{page}", timeout=20) as answer:
            return answer.status, answer.read().decode()
    except urllib.error.HTTPError as error:
        with error:
            return error.code, error.read().decode()


def blocked(cluster: Cluster, node: str) -> int:
    """How many clients of `node` wait."""
    found = cluster.redis(node).info("clients")
    assert isinstance(found, dict)
    return int(found["blocked_clients"])
