"""Embedded nodes in the test process."""

from tests.objects.conftest import make_node, node, sharer

__all__ = ["make_node", "node", "sharer"]
