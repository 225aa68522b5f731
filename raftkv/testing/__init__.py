"""Clusters for the tests of programs that use raftkv."""

from __future__ import annotations

from raftkv.testing.cluster import Cluster

__all__ = ["Cluster"]
