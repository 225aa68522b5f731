"""The public import path of `Address`, a node's host and port."""

from raftkv.net.addresses import Address

__all__ = ["Address"]
