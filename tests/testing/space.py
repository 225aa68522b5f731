"""Probes whether a cluster has space for a write."""

import raftkv


def accepts(client: raftkv.Client[bytes], value: bytes = b"1", key: str = "probe") -> bool:
    """Return whether a SET passes, rather than being refused for lack of space."""
    try:
        return bool(client.within(0.3).set(key, value))
    except raftkv.RaftkvError as error:
        return not ("disk" in str(error) or "quota" in str(error))
