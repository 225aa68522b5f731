"""Shares a budget of time among groups of test files and programs. It reads no clock.

A group precedes all later groups. Within a group, each file gets a time slice in turn, and each round has longer slices,
so cheap files finish early however expensive the others are. The last part of the budget goes to a sample of all files,
so that code without recent changes is tested too.
"""

from dataclasses import dataclass, field

from tests.budget.priorities import Program

FIRST_SLICE_S = 3
SLICE_GROWTH = 3
SAMPLE_SHARE = 0.1


@dataclass(eq=False)
class Work:
    """A test file or a `Program`. `done` has the ids of the tests that have run, and `left` counts the others."""

    target: str | Program
    group: int
    slices: int = 0
    done: list[str] = field(default_factory=list)
    left: int = 0


class Schedule:
    """`groups` belong to the changes, and `files` are all files with slow tests, in the order of the sample."""

    def __init__(self, groups, files, budget_s):
        self.budget_s = budget_s
        self._places = {file: place for place, file in enumerate(files)}
        grouped = {target for group in groups for target in group}
        groups = [*groups, [file for file in files if file not in grouped]]
        self.all = [Work(target, number) for number, group in enumerate(groups) for target in group]
        self._waiting = list(self.all)

    def take(self, elapsed_s):
        """Return the next work and the length of its slice in seconds, or None if nothing more may start."""
        left_s = self.budget_s - elapsed_s
        fitting = [
            work for work in self._waiting if left_s > (work.target.seconds if isinstance(work.target, Program) else 0)
        ]
        if not fitting:
            return None
        if left_s > (reserved_s := self.budget_s * SAMPLE_SHARE):
            left_s -= reserved_s
            work = min(fitting, key=lambda work: (work.group, work.slices))
        else:
            work = min(fitting, key=lambda work: (work.slices, self._places.get(work.target, 0)))
        self._waiting.remove(work)
        return work, min(left_s, FIRST_SLICE_S * SLICE_GROWTH**work.slices)

    def give_back(self, work, done, left):
        """Record a slice in which the tests `done` have run. `left` tests of the file remain."""
        work.slices += 1
        work.done += done
        work.left = left
        if left:
            self._waiting.append(work)

    def unreached(self):
        """Yield the lines on what has not run."""
        closest = [work for work in self.all if work.group == 0]
        for title, works in (("of the first group", closest), ("in all", self.all)):
            files = [work for work in works if not isinstance(work.target, Program)]
            untouched = sum(not work.slices for work in files)
            tests = sum(work.left for work in files)
            yield f"not reached, {title}: {untouched} of {len(files)} files, and {tests} tests of the other files"
        yield from (
            f"not reached: {work.target}" for work in self.all if isinstance(work.target, Program) and not work.slices
        )
