"""The options of a load, and their limits."""

from typing import Final, Literal

from msgspec import Struct

from raftkv.errors import InvalidSettings

MIN_VALUE_BYTES: Final = 8
"""A value begins with its version, which the check for lost writes needs."""
MAX_VALUE_BYTES: Final = 32 << 20
MAX_KEYS: Final = 10_000_000
MAX_REQUESTS_IN_FLIGHT: Final = 100_000
MAX_BYTES_IN_FLIGHT: Final = 1 << 30
REDIS_KEY_BYTES: Final = 128
REDIS_CONNECTION_BYTES: Final = 64 << 10
REDIS_ROUNDING: Final = 1.25
"""Upper estimates of Redis's overhead: for each key, for each connection, and from its allocator's size classes."""


class Plan(Struct, frozen=True, kw_only=True):
    """A load.

    Attributes:
        reads_percent: The share of GET among the requests. The others are SET.
        pipeline: The requests that a client sends before it waits for their replies.
        rate: Requests per second of all clients together, or None for a closed loop.
        check: Whether to check for lost writes. Each SET then returns the old value, which costs the server more.

    Raises:
        InvalidSettings: The clients would hold too much memory.
    """

    clients: int = 64
    keys: int = 10_000
    value_bytes: int = 100
    reads_percent: float = 50
    pipeline: int = 1
    duration_s: float = 10
    rate: float | None = None
    distribution: Literal["uniform", "zipfian"] = "uniform"
    check: bool = True

    def __post_init__(self) -> None:
        requests = self.clients * self.pipeline
        if requests > MAX_REQUESTS_IN_FLIGHT:
            raise InvalidSettings(
                f"--clients times --pipeline is {requests:,} requests at once; the limit is {MAX_REQUESTS_IN_FLIGHT:,}"
            )
        if requests * self.value_bytes > MAX_BYTES_IN_FLIGHT:
            raise InvalidSettings(
                f"--clients times --pipeline times --value-size is {size(requests * self.value_bytes)} at once; "
                f"the limit is {size(MAX_BYTES_IN_FLIGHT)}"
            )

    def data_bytes(self, prefix: str) -> int:
        """Return about how large all keys under `prefix` are, with their values."""
        return self.keys * (len(prefix) + len(str(self.keys - 1)) + self.value_bytes)

    def redis_memory_bytes(self, prefix: str, groups: int) -> float:
        """Return an upper estimate of the memory that the load takes on one of `groups` Redis masters."""
        keys_bytes = self.data_bytes(prefix) * REDIS_ROUNDING + self.keys * REDIS_KEY_BYTES
        buffer_bytes = 2 * self.pipeline * self.value_bytes * REDIS_ROUNDING  # requests and replies
        return keys_bytes / groups + self.clients * (REDIS_CONNECTION_BYTES + buffer_bytes)


def size(count_bytes: float) -> str:
    """Format a size with a binary unit."""
    for unit, factor in (("TiB", 1 << 40), ("GiB", 1 << 30), ("MiB", 1 << 20), ("KiB", 1 << 10)):
        if count_bytes >= factor:
            return f"{count_bytes / factor:,.1f} {unit}"
    return f"{count_bytes:,.0f} bytes"
