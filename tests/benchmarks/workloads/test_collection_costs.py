"""The benchmarks of collections run at a tiny size."""

import pytest

from raftkv_bench.targets import COLLECTION_TARGETS
from raftkv_bench.workloads import collection_costs


class Names:
    """A recorder that keeps the figures by name."""

    def __init__(self):
        self.figures = {}

    def set_status(self, text):
        self.status = text

    def figure(self, name, value, *_):
        self.figures[name] = value


@pytest.mark.exhaustive
def test_every_target_gets_a_figure(tmp_path, monkeypatch):
    """Every command of these scenarios succeeds, and yields the ratio that its target names."""
    monkeypatch.setattr(collection_costs, "_SAMPLES", 10)
    monkeypatch.setattr(collection_costs, "_LIVE", 50)
    recorder = Names()
    collection_costs.ranks(tmp_path, recorder, small=200, large=400)
    collection_costs.churn(tmp_path, recorder, updates=150, deletions=5)
    collection_costs.strings(tmp_path, recorder, length=1_000, pages=3)
    collection_costs.repeated_reads(tmp_path / "repeated", recorder)
    assert [*recorder.figures] == [target.row.label.partition(",")[0] for target in COLLECTION_TARGETS]
    assert min(recorder.figures.values()) > 0
