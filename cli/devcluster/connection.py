"""The former home of `DirectConnection`."""

from raftkv.client.direct import DirectConnection as Connection

__all__ = ["Connection"]
