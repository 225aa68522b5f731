"""Helpers shared by the fuzz targets: splitting inputs, bounding their cost, and reading choices from them."""

import gc
import sys
import tracemalloc
from collections.abc import Callable, Sequence
from random import Random
from types import FrameType
from zlib import crc32

_INSTRUMENTED = 20 if "atheris" in sys.modules else 1
"""The factor by which instrumentation inflates call counts: it calls a tracer at every branch."""


def expect(holds: bool, what: str) -> None:
    """Check a property. Unlike `assert`, this also works under `python -O`.

    Raises:
        AssertionError: the property does not hold.
    """
    if not holds:
        raise AssertionError(what)


def splits(data: bytes, most_single: int = 400) -> list[list[bytes]]:
    """Return `data` whole, in a few pieces, and byte by byte if it is short. The splits depend only on `data`."""
    rng = Random(crc32(data))
    edges = sorted(rng.randrange(len(data) + 1) for _ in range(rng.randrange(1, 6)))
    pieces = [data[begin:end] for begin, end in zip([0, *edges], [*edges, len(data)], strict=True)]
    ways = [[data], pieces]
    if len(data) <= most_single:
        ways.append([data[at : at + 1] for at in range(len(data))])
    return ways


def steps_of[Result](work: Callable[[], Result]) -> tuple[Result, int]:
    """Return the result of `work` and its number of function calls, including C calls.

    The count measures work without a clock. In instrumented code it is a lower bound.
    """
    count = 0

    def counted(frame: FrameType, event: str, argument: object) -> None:
        nonlocal count
        count += 1

    before, collects = sys.getprofile(), gc.isenabled()
    gc.disable()  # a collection would add the calls of unrelated finalizers
    sys.setprofile(counted)
    try:
        result = work()
    finally:
        sys.setprofile(before)
        if collects:
            gc.enable()
    return result, count // _INSTRUMENTED


def peak_of[Result](work: Callable[[], Result]) -> tuple[Result, int]:
    """Return the result of `work` and its peak additional memory in bytes."""
    running = tracemalloc.is_tracing()
    if not running:
        tracemalloc.start(1)
    tracemalloc.reset_peak()
    before = tracemalloc.get_traced_memory()[0]
    try:
        result = work()
        return result, tracemalloc.get_traced_memory()[1] - before
    finally:
        if not running:
            tracemalloc.stop()


def bounded[Result](data: bytes, work: Callable[[], Result], *, steps: int, peak_bytes: int) -> Result:
    """Return the result of `work`. For a deterministic sample of inputs, also check its call count or peak memory."""
    chosen = crc32(data) % 16
    if chosen == 0:
        result, peak = peak_of(work)
        expect(peak <= peak_bytes, f"{peak} bytes were held for {len(data)} bytes of input; {peak_bytes} are allowed")
        return result
    if chosen < 4:
        result, taken = steps_of(work)
        expect(taken <= steps, f"{taken} calls were made for {len(data)} bytes of input; {steps} are allowed")
        return result
    return work()


class Recipe:
    """Reads numbers and byte strings from a fuzz input. Past the end, every value is zero or empty."""

    def __init__(self, data: bytes) -> None:
        self._data = data
        self._position = 0

    def __bool__(self) -> bool:
        """Return whether any input is left."""
        return self._position < len(self._data)

    def number(self, width: int = 1) -> int:
        """Read a little-endian number of `width` bytes."""
        return int.from_bytes(self.take(width), "little")

    def choice[Result](self, among: Sequence[Result]) -> Result:
        """Choose one of `among`."""
        return among[self.number() % len(among)]

    def piece(self) -> bytes:
        """Read bytes prefixed by a 2-byte length. A length of 65535 means the rest of the input."""
        length = self.number(2)
        return self.rest() if length == 0xFFFF else self.take(length)

    def take(self, count: int) -> bytes:
        """Read `count` bytes, or fewer at the end."""
        taken = self._data[self._position : self._position + count]
        self._position += count
        return taken

    def rest(self) -> bytes:
        """Read the rest of the input."""
        return self.take(len(self._data))


def piece(data: bytes) -> bytes:
    """Encode `data` for `Recipe.piece`."""
    return len(data).to_bytes(2, "little") + data


def last_piece(data: bytes) -> bytes:
    """Encode `data` as the last piece of a recipe, so that mutations need not update its length."""
    return b"\xff\xff" + data
