"""Mutants of the advice, the reports and the exit codes. They are planted in the processes of real nodes and commands."""

import functools
import tempfile
from dataclasses import dataclass
from pathlib import Path

from raftkv.admin.cluster import Admin
from raftkv.codec import meeting
from raftkv.errors import Unavailable
from raftkv.objects.syncobj import SyncObj
from raftkv.server import topology
from raftkv.server.reports.status import StatusReporter
from tests.automation import rules
from tests.automation.scenarios import SCENARIOS
from tests.automation.shell import Installation
from tests.automation.steps import run_script
from tests.mutants.mutant import Finding, Simulations
from tests.mutants.registry import plant
from tests.mutants.selection import ROOT
from tests.waiting import DEADLINE_SECONDS

MUTANT_DEADLINE_SECONDS = 15
"""Some mutants are caught only when a wait ends. The unmodified product gets the usual deadline."""


@dataclass(frozen=True)
class Operated(Simulations):
    """A detector that runs one of the operator's scenarios. It is as slow as a simulation, and is sampled like one."""

    name: str = "random operator"
    scenario: str = ""

    @property
    def key(self):
        return self.name, self.scenario

    def find(self, max_examples, deadline_s=MUTANT_DEADLINE_SECONDS):
        with tempfile.TemporaryDirectory() as directory, Installation(path=ROOT) as installation:
            script = SCENARIOS[self.scenario]
            report = run_script(script, Path(directory), installation, deadline_s=deadline_s, stop_at=self.rules)
        findings = [Finding(rule, 1, text) for rule, text in report.violations.items()]
        return max(findings, key=lambda found: self.expects(found.rule), default=None)

    def find_in_product(self):
        return self.find(1, DEADLINE_SECONDS)


def plant_in_processes(rule, scenario):
    """Like `plant`. The operator's programs find the mutant's name in their environment, and plant it too."""

    def register(mutate):
        @functools.wraps(mutate)
        def everywhere(patch):
            patch.setenv("OPERATOR_MUTANT", f"{__name__}:{mutate.__name__}")
            mutate(patch)

        return plant(rule, by=Operated((rule,), scenario=scenario))(everywhere)

    return register


@plant_in_processes(rules.SAFE_ADVICE, "newcomers-list-a-first-node")
def the_only_copy_is_told_to_rejoin(patch):
    """A node that refuses another cluster advises moving its own directory away."""
    decision = meeting.Decision(meeting.Action.REFUSE, meeting.Remedy.JOIN_EPOCH)
    patch.setattr(topology, "meet", lambda own, peer, seeks: decision)


@plant_in_processes(rules.NAMES_CAUSE, "majority-is-wiped")
def wiped_voters_are_reported_to_count(patch):
    """The status does not distinguish a wiped node from the member of its name."""
    patch.setattr(StatusReporter, "_role_of", lambda reporter, node: node.role)


@plant_in_processes(rules.EXIT_CODE, "members-have-no-client-port")
def a_completed_change_is_reported_as_refused(patch):
    """`raftkv member` exits with 1 after its change."""
    change_members = Admin.change_members

    def misreported(admin, before, steps):
        change_members(admin, before, steps)
        raise Unavailable("the change was not applied")

    patch.setattr(Admin, "change_members", misreported)


@plant_in_processes(rules.RECOVERS, "wiped-node-has-a-rewritten-list")
def a_refused_member_is_not_told_to_join(patch):
    """A wiped member whose `cluster` was rewritten is told to use the same settings as the others, which it does."""
    meet = meeting.meet

    def unhelpful(own, peer, seeks=False):
        return meet(own, peer, seeks=seeks)._replace(remedy=meeting.Remedy.SAME_SETTINGS)

    patch.setattr(meeting, "meet", unhelpful)
    patch.setattr(topology, "meet", unhelpful)


@plant_in_processes(rules.RECOVERS, "reader-visits")
def a_reader_never_becomes_ready(patch):
    """A read-only `SyncObj` ends without an error, and without having read anything."""
    patch.setattr(SyncObj, "isReady", lambda syncobj: False)
