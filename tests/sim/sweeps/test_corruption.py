"""The corruption grid: a cluster recovers if every committed entry has an intact copy, and otherwise waits.

It never loses a committed entry. These tests run a sample; `run_grid()` runs all 4,096 cases in about 2 minutes.
"""

import random
from collections import Counter

import pytest
from msgspec.structs import replace

from raftkv.errors import Corrupt
from raftkv.sim.cluster import Run
from raftkv.sim.env.disk import SimDisk
from raftkv.sim.swarm import Rates
from raftkv.sim.sweeps.corruption import TUNING, Grid, GridNode, GridReport, Trial, run_grid
from raftkv.storage.wal.corrupt_log import CorruptLog
from raftkv.storage.wal.wal import Wal
from tests.sim.one_seed import run_seed
from tests.sim.scenarios import COMPACTING, swarm_with
from tests.sim.scenarios import TUNING as DEFAULT_TUNING


def check(report: GridReport, cases: int) -> None:
    """Assert that every case had its expected outcome."""
    assert report.unexpected == []
    assert (report.cases, report.lost, report.stuck) == (cases, 0, 0)
    assert report.recovered + report.refused == cases


@pytest.mark.long
def test_a_sample_of_four_entries_on_three_nodes() -> None:
    """A hundred of the 4,096 cases."""
    sample = random.Random(7).sample(range(1 << 12), 100)
    check(run_grid((4, 4, 4), sample), 100)


@pytest.mark.long
@pytest.mark.sample(1)
@pytest.mark.parametrize("header", [False, True])
def test_every_case_of_two_entries_on_three_nodes(header: bool) -> None:
    """For each of two entries, 7 of the 8 combinations of corrupt copies recover, for payloads and for headers."""
    report = run_grid((2, 2, 2), header=header)
    check(report, 64)
    assert report.recovered == 7 * 7


@pytest.mark.sample(1)
@pytest.mark.parametrize("lagging", [0, 1, 2])
def test_a_lagging_node_has_no_copy_of_what_it_lacks(lagging: int) -> None:
    """Two nodes have committed two entries. The third node's shorter log is no reason to drop them."""
    lengths = (2, 2, lagging)
    report = run_grid(lengths)
    check(report, 1 << sum(lengths))
    assert report.recovered == (7 if lagging > 0 else 3) * (7 if lagging > 1 else 3)


@pytest.mark.long
def test_an_uncommitted_entry_may_be_truncated() -> None:
    """If an uncommitted entry that only one node has is corrupt, that node waits for a leader without it."""
    lengths = (2, 1, 1)
    report = run_grid(lengths)
    check(report, 16)
    assert report.recovered == 7 * 2


@pytest.mark.long
def test_logs_without_a_seal_lose_nothing() -> None:
    """A corrupt, unsealed last batch makes the log tail uncertain. The cluster may wait, but loses nothing."""
    report = run_grid((2, 2, 2), sealed=False)
    assert report.lost == report.stuck == 0
    assert report.recovered > 20
    assert all(": refused: " in case for case in report.unexpected)


@pytest.mark.parametrize("compacting", [False, True])
@pytest.mark.long
@pytest.mark.exhaustive
def test_logs_corrupted_in_a_simulation_are_repaired(compacting: bool) -> None:
    """Nodes fetch their corrupt entries again, or compact them away if another voter has done so."""
    tuning = COMPACTING if compacting else DEFAULT_TUNING
    counts: Counter[str] = Counter()
    minimum = Counter(rot_log=11, log_entries_restored=1, corrupt_log_compacted=int(compacting))
    for seed in range(20, 40):
        outcome = run_seed(
            seed, Run(swarm=swarm_with(Rates(rot_log=120, power=800), tuning=tuning, fault_phase_ms=6_000))
        )
        counts += Counter(outcome.counts) + Counter(outcome.faults)
        if counts >= minimum:
            break
    assert counts >= minimum


ALL_ROT = Rates(
    rot_log=400,
    rot_hard_state=400,
    rot_identity=400,
    rot_manifest=900,
    rot_state=500,
    rot_snapshot=900,
    lose_state=500,
    compact=300,
)


@pytest.mark.long
@pytest.mark.exhaustive
def test_blocks_that_cannot_be_read_are_survived() -> None:
    """Unreadable blocks on a minority of the nodes are repaired from a second copy or from a peer."""
    faults: Counter[str] = Counter()
    kinds = {kind for kind in ALL_ROT.__struct_fields__ if getattr(ALL_ROT, kind)}
    for seed in range(1, 21):
        faults += Counter(
            run_seed(seed, Run(swarm=replace(swarm_with(ALL_ROT, tuning=COMPACTING), unreadable=1.0))).faults
        )
        if kinds <= set(faults):
            break
    assert kinds <= set(faults)


KINDS = {
    "one slot of the hard state": ([("hard_state", 5)], True),
    "both slots of the hard state": ([("hard_state", 5), ("hard_state", 4096 + 5)], False),
    "one copy of the identity": ([("identity.1", 30)], True),
    "both copies of the identity": ([("identity.1", 30), ("identity.2", 30)], False),
    "the manifest": ([("wal/manifest", 30)], False),
    "the header of a segment": ([("wal/000000000001.log", 40)], False),
    "the record of a group": ([("wal/000000000001.log", 4096 + 20)], False),
}


def damaged(disk: SimDisk, kind: str) -> None:
    """Corrupt a metadata file."""
    for path, offset in KINDS[kind][0]:
        disk.flip(path, offset)


@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize("nodes", [(0,), (2,), (0, 1), (1, 2), (0, 1, 2)])
@pytest.mark.long
def test_corrupt_metadata_is_repaired_or_stops_the_node(kind: str, nodes: tuple[int, ...]) -> None:
    """One intact copy of the identity or hard state is enough. With none, the node refuses to start."""
    grid = Grid((2, 2, 2))
    disks = grid.disks(0)
    for node in nodes:
        damaged(disks[node], kind)
    trial = Trial(grid, disks)
    verdict, detail = trial.run()
    if KINDS[kind][1]:
        assert verdict == "recovered", detail
        return
    assert [node.refusal is not None for node in trial.nodes] == [number in nodes for number in range(3)]
    assert all("To recover" in node.refusal for node in trial.nodes if node.refusal is not None)
    assert verdict == ("stuck" if len(nodes) == 1 else "refused"), detail


@pytest.mark.long
def test_corrupt_metadata_on_one_node_and_entries_on_the_others() -> None:
    """A node that cannot start has no copies to give, and the others do not forget what only it has."""
    grid = Grid((2, 2, 2))
    for case in range(16):
        disks = grid.disks(case)
        damaged(disks[2], "the manifest")
        verdict, detail = Trial(grid, disks).run()
        gone = any({(0, index), (1, index)} <= set(grid.corrupt_entries(case)) for index in (1, 2))
        assert verdict == ("refused" if gone else "stuck"), (case, detail)


class Truncating(GridNode):
    """Truncates its log at the corrupt entry, and continues as if nothing had happened."""

    def _begin_repair(self) -> bool:
        log = CorruptLog.open(self.disk, TUNING.wal)
        log.truncate_at_corruption()
        log.close()
        wal = Wal.open(self.disk, TUNING.wal)
        wal.clear_uncertain_tail()
        wal.close()
        return False


class Voting(GridNode):
    """Votes with a log that ends before the corrupt entry, although it may have acknowledged more."""

    def _begin_repair(self) -> bool:
        log = CorruptLog.open(self.disk, TUNING.wal)
        log.truncate_at_corruption()
        log.close()
        return False


class Refusing(GridNode):
    """Refuses to start with a corrupt entry, although other nodes have a copy."""

    def _begin_repair(self) -> bool:
        raise Corrupt("corrupt entry")


@pytest.mark.long
@pytest.mark.parametrize(("node_class", "verdict"), [(Truncating, "lost"), (Voting, "refused"), (Refusing, "refused")])
def test_a_mutant_is_found(node_class: type[GridNode], verdict: str) -> None:
    """Nodes that forget lose what was committed; nodes that do not ask never recover."""
    report = Grid((2, 2, 2), node_class=node_class).run(range(0, 64, 3))
    assert report.unexpected
    assert any(f": {verdict}: " in case for case in report.unexpected)
    assert (report.lost > 0) == (verdict == "lost")
