"""The clients' methods for options that the installed Redis lacks."""

import pytest

from raftkv import connect
from raftkv.testing import Cluster


@pytest.mark.exhaustive
def test_ranks_with_scores_and_scans_without_values():
    """A decoding client gets the field names as text."""
    with Cluster(1) as cluster, connect(cluster.url, decode_responses=True) as client:
        client.zadd("z", {"a": 1.5, "b": 2})
        client.hset("h", "field", "value")
        assert (client.zrank_with_score("z", "b"), client.zrevrank_with_score("z", "a")) == ((1, 2.0), (1, 1.5))
        assert client.zrank_with_score("z", "missing") is None
        assert client.hscan_no_values("h", match="f*") == (0, ["field"])
