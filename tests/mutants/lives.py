"""The backup's simulation as a detector."""

from dataclasses import dataclass

from tests.continuous.simulation.checker import Violation
from tests.mutants.mutant import BASELINE_EXAMPLES, Finding


@dataclass(frozen=True)
class Lives:
    """Runs seeds of the class `life` until one breaks `rule`."""

    life: type
    rule: str
    name: str = "backup simulation"

    @property
    def key(self):
        return self.name, self.life

    def find(self, max_examples):
        unexpected = None
        for seed in range(max_examples):
            try:
                self.life(seed).run()
            except Violation as violation:
                found = Finding(violation.rule, seed + 1, str(violation).splitlines()[0])
                if self.expects(found.rule):
                    return found
                unexpected = unexpected or found
        return unexpected

    def expects(self, rule):
        return rule == self.rule

    def find_in_product(self):
        return self.find(BASELINE_EXAMPLES)
