"""In-process clusters for testing applications that use raftkv.

::

    cluster.py      Cluster: nodes that a test can kill, pause, partition and restart
    fault_proxy.py  TCP proxies that inject network faults between nodes
"""

from __future__ import annotations

from raftkv.testing.cluster import Cluster

__all__ = ["Cluster"]
