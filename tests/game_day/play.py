"""Runs one chain on a new cluster."""

import inspect
from contextlib import ExitStack

import click

from raftkv.errors import RaftkvError
from tests.compat.release import COMMITS, Release
from tests.game_day.checks import check_shape
from tests.game_day.day import Day
from tests.game_day.machines import Finding
from tests.game_day.procedures import PROCEDURES
from tests.game_day.runbooks.deploy import deploy
from tests.game_day.runbooks.users import add_user


def _stages(day, name):
    """Yield after the procedure's preparation, if it has any, and then run the rest."""
    if inspect.isgeneratorfunction(PROCEDURES[name]):
        yield from PROCEDURES[name](day)
    else:
        yield
        PROCEDURES[name](day)


def play(chain, root, seed=0, omitted=()):
    """Return how many procedures have left the cluster in production shape, and the finding that ended the chain, if any."""
    passed = 0
    with ExitStack() as stack:
        day = Day(root, stack, seed, omitted)
        if "upgrade" in chain:
            day.release = "OLD"
            day.install("OLD", Release(root / "release", list(COMMITS)[-1]).tree)
        stages = [_stages(day, name) for name in chain]
        try:
            deploy(day)
            add_user(day)
            day.ledger.write()
            stack.enter_context(day.ledger.writing())
            next(stages[0])
            for passed, name in enumerate(chain):
                for following in stages[passed + 1 : passed + 2]:
                    next(following)
                day.note(f"===== {name}")
                next(stages[passed], None)
                day.note("===== checks")
                check_shape(day)
                click.echo(f"{day.seconds:5.0f} s  {name}")
        except (Finding, RaftkvError) as error:
            day.note("FINDING", f"{error}\n")
            return passed, str(error)
    return len(chain), None
