"""Runs random seeds with line coverage, and fails unless they reach every place that deletes or replaces data.

    python -m tests.sim.data_paths --jobs 2 --seeds 300 --first 200001

SlipCover measures it, because coverage.py more than doubles the time of a seed.

A *place* is a use of one of `OPERATIONS` in one of `PACKAGES`. Seeds need not reach those in `EXEMPTIONS`.
"""

import argparse
import ast
import json
import re
import subprocess
import sys
import tempfile
from collections import defaultdict
from dataclasses import dataclass
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
PACKAGES = ("raft", "node", "node/replica", "node/repair")
"""Each counts without its subpackages."""
SOURCES = ",".join(f"raftkv/{package}" for package in PACKAGES if "/" not in package)

OPERATIONS = re.compile(
    r"""
      .*\.(truncate\w*|compact|compacted|compact_to|reset_to|discard_entries|take_snapshot|skip_to_snapshot)
    | .*\.(drop|install|reopen|stage|set_aside|erase_deleted|discard_damaged_state|trim_registry_history)
    | .*\.(unlink|remove_tree|rename)
    | .*log\.(reset|repair) | wal\.write
    | set_aside | discard_set_aside | replace_file | replace_identity | store_history
    """,
    re.VERBOSE,
)
"""The functions and methods that delete or replace stored data. So does a `discard` that takes no argument."""

EXEMPTIONS = {
    "raft/log.py: skip_to_snapshot: compact": (
        "tests/raft/test_log.py::test_a_snapshot_replaces_entries_that_are_not_written_yet"
    ),
    "node/replica/compaction.py: _reclaim_after_sweep: erase_deleted": (
        "tests/node/shards/test_directories.py::test_the_state_shrinks_after_the_sweep"
    ),
    "node/replica/origin.py: _before_install: set_aside": (
        "tests/node/replica/test_origin.py::test_an_unrelated_snapshot_sets_the_data_aside"
    ),
    "node/replica/snapshot_transfer.py: _created: discard": (
        "tests/node/replica/test_snapshot_transfer.py::test_a_checkpoint_that_is_being_made_of_a_wrong_state_is_not_kept_either"
    ),
    "node/repair/fork.py: record_intent: replace_file": (
        "tests/node/shards/test_fork.py::test_a_fork_survives_a_fault_in_every_disk_operation"
    ),
    "node/repair/fork.py: finish_fork: replace_identity": (
        "tests/node/shards/test_fork.py::test_a_fork_survives_a_fault_in_every_disk_operation"
    ),
    "node/repair/fork.py: finish_fork: unlink": (
        "tests/node/shards/test_fork.py::test_a_fork_survives_a_fault_in_every_disk_operation"
    ),
    "node/repair/fork.py: _forget_log_positions: store_history": (
        "tests/node/shards/test_fork.py::test_an_old_copy_is_still_one_after_its_fork"
    ),
    "node/repair/log_repair.py: skip_to_applied: compact_to": (
        "tests/node/repair/test_log_repair.py::test_entry_that_a_voter_applied_is_compacted_without_a_leader"
    ),
    "node/repair/log_repair.py: _truncate: truncate_at_corruption": (
        "tests/node/repair/test_log_repair.py::test_entry_that_the_leader_never_had_is_left_to_the_leader"
    ),
    "node/repair/startup.py: discard_covered_entries: reset_to": (
        "tests/node/repair/test_startup.py::test_a_corrupt_log_that_the_state_supersedes_needs_no_repair"
    ),
}
"""The places that need an operator's command, a split or a rare coincidence, each with the test that covers it."""


@dataclass(frozen=True)
class Place:
    file: str
    function: str
    operation: str
    line: int

    @property
    def name(self):
        return f"{self.file}: {self.function}: {self.operation}"


def places():
    for package in PACKAGES:
        for path in sorted((ROOT / "raftkv" / package).glob("*.py")):
            yield from places_in(ast.parse(path.read_text()), str(path.relative_to(ROOT / "raftkv")))


def places_in(parent, file, function=""):
    for node in ast.iter_child_nodes(parent):
        if isinstance(node, ast.Attribute | ast.Name) and isinstance(node.ctx, ast.Load):
            text = ast.unparse(node)
            has_arguments = isinstance(parent, ast.Call) and parent.func is node and parent.args
            if OPERATIONS.fullmatch(text) or (text.endswith(".discard") and not has_arguments):
                yield Place(file, function, text.rpartition(".")[2], node.lineno)
        outermost = node.name if isinstance(node, ast.FunctionDef) and not function else function
        yield from places_in(node, file, outermost)


def measure(first, seeds, jobs, directory):
    """Run `raftkv verify` on the seeds in `jobs` processes, and return the coverage report of each."""
    processes = []
    for job in range(jobs):
        start, end = seeds * job // jobs, seeds * (job + 1) // jobs
        slipcover = ["-m", "slipcover", "--json", "--out", f"{directory}/{job}.json", "--source", SOURCES]
        verify = [
            "-m",
            "raftkv_cli",
            "verify",
            "--jobs",
            "1",
            "--first",
            str(first + start),
            "--seeds",
            str(end - start),
        ]
        processes.append(subprocess.Popen([sys.executable, *slipcover, *verify], cwd=ROOT))
    exit_codes = [process.wait() for process in processes]
    if any(exit_codes):
        sys.exit(f"the simulation failed, with the exit codes {exit_codes}")
    return [json.loads(Path(f"{directory}/{job}.json").read_text()) for job in range(jobs)]


def judge(reports):
    """Print the coverage of each package. Return the places that were not reached and have no exemption."""
    reached, lines = defaultdict(set), defaultdict(set)
    for report in reports:
        for path, measured in report["files"].items():
            file = path.removeprefix("raftkv/")
            reached[file].update(measured["executed_lines"])
            lines[file].update(measured["executed_lines"], measured["missing_lines"])
    for package in PACKAGES:
        files = [file for file in lines if file.rpartition("/")[0] == package]
        count, total = sum(len(reached[file]) for file in files), sum(len(lines[file]) for file in files)
        sys.stdout.write(f"{package}/: the seeds reach {count} of {total} lines\n")
    return [place for place in places() if place.line not in reached[place.file] and place.name not in EXEMPTIONS]


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    for option in ("--first", "--seeds", "--jobs"):
        parser.add_argument(option, type=int, required=True)
    options = parser.parse_args()
    with tempfile.TemporaryDirectory() as directory:
        unreached = judge(measure(options.first, options.seeds, options.jobs, directory))
    for place in unreached:
        sys.stdout.write(f"no seed reaches {place.name} (line {place.line}), and EXEMPTIONS names no test for it\n")
    return 1 if unreached else 0


if __name__ == "__main__":
    sys.exit(main())
