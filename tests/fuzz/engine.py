"""Generates fuzz inputs: guided by coverage if atheris is installed, otherwise by mutating the corpus at random.

Either way, a failing input is written to a file, whose path is printed. It can then be moved into the corpus.
"""

import hashlib
import logging
import time
from collections.abc import Callable
from pathlib import Path
from random import Random

import structlog

from tests.fuzz.mutate import mutate
from tests.fuzz.target import Target

CORPUS = Path(__file__).parent / "corpus"


def quiet() -> None:
    """Silence log events, since invalid input is expected."""
    structlog.configure(wrapper_class=structlog.make_filtering_bound_logger(logging.CRITICAL))


def corpus(target: Target) -> list[bytes]:
    """Return the checked-in inputs of `target`: valid encodings, and every input that has ever found a bug."""
    return [path.read_bytes() for path in sorted((CORPUS / target.name).glob("*")) if path.is_file()]


def changed(target: Target, data: bytes, rng: Random, others: list[bytes]) -> bytes:
    """Return a mutation of `data`, usually with its checksums repaired."""
    fresh = mutate(data, rng, others, target.max_bytes)
    return target.repair(fresh, rng) if rng.randrange(5) else fresh


def save(directory: Path, data: bytes) -> Path:
    """Save an input under a hash of its content, and return the path."""
    directory.mkdir(parents=True, exist_ok=True)
    path = directory / hashlib.sha256(data).hexdigest()[:16]
    path.write_bytes(data)
    return path


def by_mutation(
    target: Target, inputs: list[bytes], rng: Random, go_on: Callable[[int], bool]
) -> tuple[int, bytes | None]:
    """Run mutated inputs while `go_on(count)` is true. Return the count, and the failing input if there was one."""
    count = 0
    pool = list(inputs)
    while go_on(count):
        data = changed(target, rng.choice(pool), rng, inputs)
        count += 1
        try:
            target.run(data)
        except Exception:
            return count, data
        if rng.randrange(8) == 0:  # keep some mutations as the basis of further ones
            pool[len(inputs) :] = [*pool[len(inputs) :][-200:], data]
    return count, None


def for_seconds(seconds: float) -> Callable[[int], bool]:
    """Return a `go_on` for `by_mutation` that stops after `seconds`."""
    end = time.monotonic() + seconds
    return lambda count: time.monotonic() < end


def by_coverage(target: Target, seconds: int, findings: Path, found: Path) -> None:
    """Run atheris, which exits the process. It saves failing inputs in `findings` and its corpus in `found`."""
    import atheris

    inputs = corpus(target) or target.seeds()
    for data in inputs:
        save(found, data)
    findings.mkdir(parents=True, exist_ok=True)

    def custom(data: bytes, max_size: int, seed: int) -> bytes:
        rng = Random(seed)
        fresh = changed(target, bytes(data), rng, inputs) if seed % 4 else bytes(atheris.Mutate(bytes(data), len(data)))
        return fresh[:max_size]

    arguments = [
        "fuzz", str(found), f"-max_total_time={seconds}", f"-max_len={target.max_bytes}",
        f"-artifact_prefix={findings}/",
        "-timeout=20", "-rss_limit_mb=1500", "-malloc_limit_mb=900", "-print_final_stats=1", "-verbosity=0",
    ]  # fmt: skip
    atheris.Setup(arguments, target.run, custom_mutator=custom)
    atheris.Fuzz()
