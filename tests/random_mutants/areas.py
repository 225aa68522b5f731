"""The source files that get faults, and the tests that should notice them."""

from dataclasses import dataclass
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]


@dataclass(frozen=True)
class Area:
    """Patterns of source files, and the paths of their tests with the nearest first."""

    sources: tuple[str, ...]
    tests: tuple[str, ...]

    def files(self):
        """Return the source files, relative to the checkout."""
        return sorted(path.relative_to(ROOT) for pattern in self.sources for path in ROOT.glob(pattern))


AREAS = {
    "raft": Area(
        ("raftkv/raft/*.py",), ("tests/raft", "tests/node/replica", "tests/node/repair", "tests/node/membership")
    ),
    "replica": Area(
        ("raftkv/node/replica/*.py",),
        ("tests/node/replica", "tests/node/repair", "tests/node", "tests/node/membership", "tests/node/router"),
    ),
    "start": Area(("raftkv/server/startup/decision.py",), ("tests/server/startup/test_start_decision.py",)),
    "recovery": Area(
        (
            "raftkv/admin/recovery/decision.py",
            "raftkv/server/recovery/lost_voters.py",
            "raftkv/storage/repair_rules.py",
        ),
        ("tests/server/recovery", "tests/storage/test_recovery_rules.py", "tests/storage/wal", "tests/node/repair"),
    ),
}
