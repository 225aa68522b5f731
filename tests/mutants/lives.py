"""The backup's simulation as a detector."""

from dataclasses import dataclass

from tests.backup.continuous.simulation.checker import Violation
from tests.mutants.mutant import BASELINE_EXAMPLES, Finding


@dataclass(frozen=True)
class Lives:
    """Runs seeds of the class `life` until one breaks `rule`. Beginning at `first` only saves time."""

    life: type
    rule: str
    first: int = 0
    name: str = "backup simulation"

    @property
    def key(self):
        return self.name, self.life

    def find(self, max_examples):
        unexpected = None
        for number in range(max_examples):
            try:
                self.life(self.first + number).run()
            except Violation as violation:
                found = Finding(violation.rule, number + 1, str(violation).splitlines()[0])
                if self.expects(found.rule):
                    return found
                unexpected = unexpected or found
        return unexpected

    def expects(self, rule):
        return rule == self.rule

    def find_in_product(self):
        return self.find(BASELINE_EXAMPLES)
