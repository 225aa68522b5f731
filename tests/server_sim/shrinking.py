"""Shortens the script of a failure, by dropping ever smaller runs of steps while the same rule still breaks."""

from contextlib import closing

MAX_RUNS = 150
SEEDS_PER_SCRIPT = 2
"""Dropping a step changes all later delays, so a race may need another seed to appear again."""
_SETUP = ("recommended", "network", "install", "create")


def shrink(runner, failure):
    """Return the shortest failure that `MAX_RUNS` runs find."""
    runs, size = 0, len(failure.script.split(";")) // 4
    while size:
        end = len(failure.script.split(";"))
        while end > 0 and runs < MAX_RUNS:
            steps = failure.script.split("; ")
            first = max(end - size, 0)
            kept = [*steps[:first], *(one for one in steps[first:end] if one.startswith(_SETUP)), *steps[end:]]
            if len(kept) < len(steps):
                runs += SEEDS_PER_SCRIPT
                failure = _failure_of(runner, "; ".join(kept), failure) or failure
            end = first
        size //= 2
    return failure


def without_unreached_steps(failure):
    """Return the script up to the step in which it failed. It gives the same run."""
    reached = sum(line.split(maxsplit=3)[1:3] == ["operator", "=="] for line in failure.log)
    return "; ".join(failure.script.split("; ")[: reached or None])


def _failure_of(runner, script, failure):
    cases = [(failure.seed + offset, script) for offset in range(SEEDS_PER_SCRIPT)]
    with closing(runner.run_all(cases)) as outcomes:
        return min((one for one in outcomes if one.rule == failure.rule), key=lambda one: one.seed, default=None)
