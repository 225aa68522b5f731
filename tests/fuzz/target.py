"""The definition of a fuzz target."""

from collections.abc import Callable
from dataclasses import dataclass
from random import Random


def as_it_is(data: bytes, rng: Random) -> bytes:
    """The `repair` function for a format without checksums."""
    return data


@dataclass(frozen=True)
class Target:
    """A parser of external input, prepared for fuzzing.

    `run` accepts any bytes and raises only if a property is violated. `seeds` returns valid inputs. `repair` fixes the
    checksums of a mutated input, so that it reaches the code behind them.
    """

    name: str
    run: Callable[[bytes], None]
    seeds: Callable[[], list[bytes]]
    repair: Callable[[bytes, Random], bytes] = as_it_is
    max_bytes: int = 4096
