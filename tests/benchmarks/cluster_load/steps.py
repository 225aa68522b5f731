"""Runs a load in this process. A test injects its faults from the observer, and then ends the load."""

from click.testing import CliRunner

from raftkv.client.url import parse_url
from raftkv_bench.cluster_load.interrupts import Interrupts
from raftkv_bench.cluster_load.plan import Plan
from raftkv_bench.cluster_load.run import Observer, run
from raftkv_cli.main import main
from tests.waiting import DEADLINE_SECONDS


class Steps(Observer):
    """Runs one step after each second with successful requests, and interrupts the load after the last."""

    def __init__(self, *steps):
        self.steps, self.interrupts = list(steps), Interrupts()

    def on_second(self, row):
        if self.steps and row.rate:
            self.steps.pop(0)()
            self.interrupts.count = int(not self.steps)


def run_steps(url, *steps, timeout_s=DEADLINE_SECONDS, **options):
    observer = Steps(*steps)
    plan = Plan(**{"clients": 4, "keys": 20, "duration_s": DEADLINE_SECONDS} | options)
    return run(parse_url(url, timeout_s=timeout_s), plan, observer, observer.interrupts)


def nothing():
    pass


def command(*arguments):
    return CliRunner().invoke(main, ["bench", "load", *map(str, arguments)])
