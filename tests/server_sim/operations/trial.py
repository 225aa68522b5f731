"""Runs one command with a fault at one of its steps: `operation NAME FAULT STEP`.

| fault | what happens at the step |
|---|---|
| kill | the command is killed |
| interrupt | it gets Ctrl-C or SIGTERM |
| reset | its connection breaks |
| partition | it loses the network for longer than it waits |
| node-crash | the node that it asks, or else the leader, crashes and restarts |

The rules:

- `exit-code-is-true`: 0 means that the command has had its whole effect, and 1 or 2 that it has had none.
- `checks-name-the-step`: If `health` or `doctor` fails afterwards, `doctor` names a next step.
- `command-can-be-finished`: The runbook's step completes the operation, and the checks then pass.
- `interruption-loses-nothing`: Once the checks pass, the cluster serves after the loss of a disk, and has every backed-up
  write after the loss of all disks.

Nobody finishes a killed command unless a check fails, as if it had run in a script that nobody watches.
"""

import errno
import re
from random import Random

import greenlet

from tests.server_sim import log
from tests.server_sim.operations import registry
from tests.server_sim.operations.operation import Runbook
from tests.server_sim.operations.plan import STEP_MARK
from tests.server_sim.operations.stage import Stage
from tests.server_sim.operations.steps import Steps
from tests.server_sim.world.network import NETWORK
from tests.server_sim.world.scheduler import SCHEDULER

TRUE_EXIT = "exit-code-is-true"
NAMES_STEP = "checks-name-the-step"
FINISHES = "command-can-be-finished"
REST_S = 3
"""How long the nodes get to complete what the command has begun."""
PARTITION_S = 45
CHECKS_S = 15
_DENIAL = r"no effect|nothing was changed|was not changed|was not applied"


def run(seed, root, name, fault, step):
    """Raises `Violation`."""
    kind = registry.operations()[name]
    stage = Stage(root, Random(f"operation {seed}"), kind.voters, kind.standbys)
    Trial(stage, kind(stage), fault, int(step)).run()


class Trial:
    def __init__(self, stage, operation, fault, step):
        self._stage, self._operation, self._fault, self._step = stage, operation, fault, step
        self._command, self._has_struck = None, False

    def run(self):
        stage, operation = self._stage, self._operation
        operation.prepare()
        code = self._follow_runbook() if isinstance(operation, Runbook) else self._run_command()
        operation.check()
        is_healthy, errors = stage.run("health") == 0, stage.diagnose()
        has_advice = errors and all(error["next_step"] for error in errors)
        stage.require(is_healthy or has_advice, NAMES_STEP, "`health` fails, and `doctor` names no step")
        if errors or code not in (None, 0):
            self._finish()
        self._lose_disks()

    def _follow_runbook(self):
        stage = self._stage
        for number, step in enumerate(self._operation.remaining, 1):
            log.note("operator", f"{STEP_MARK} {number}: {step}")
            if number == self._step:
                if self._fault == "node-crash":
                    stage.kill(host := stage.hosts[(number + stage.rng.randrange(2)) % len(stage.hosts)])
                    stage.start(host)
                stage.pause(REST_S)
                return
        stage.require(stage.wait(self._operation.is_complete, REST_S), FINISHES, "the runbook leaves work undone")

    def _run_command(self):
        stage, operation = self._stage, self._operation
        self._command = stage.begin(*operation.words)
        steps = Steps(self._command, self._step, self._strike)
        code = stage.finish(self._command)
        message = " ".join(stage.last_output()[-1:])
        for number, step in enumerate(steps.taken, 1):
            log.note("operator", f"{STEP_MARK} {number}: {step}")
        NETWORK.heal({})
        stage.require(self._has_struck or code == 0, FINISHES, f"without a fault, the command exits with {code}")
        if code == 0:
            stage.require(stage.wait(operation.is_complete, REST_S), TRUE_EXIT, "it exits with 0, and is incomplete")
        stage.pause(REST_S if self._has_struck else 0)
        if code in (1, 2) or (code == 3 and re.search(_DENIAL, message)):
            stage.require(
                not operation.has_effect(), TRUE_EXIT, f"it has had an effect, but ends with {code}: {message}"
            )
        return code

    def _strike(self, endpoint):
        """This runs in the command's own thread."""
        stage, self._has_struck = self._stage, True
        log.note("operator", f"the fault {self._fault} strikes")
        if self._fault == "kill":
            self._command.kill()
            SCHEDULER.block()
        elif self._fault == "interrupt":
            assert greenlet.getcurrent().thread is None, (
                "a signal for a command that waits for a thread is not simulated"
            )
            raise KeyboardInterrupt
        elif self._fault == "reset" and endpoint:
            endpoint.fail(errno.ECONNRESET)
        elif self._fault == "partition":
            NETWORK.dropped |= {(host.machine, stage.console) for host in stage.hosts}
            SCHEDULER.later(0.002, stage.separate, [stage.console], [host.machine for host in stage.hosts])
            SCHEDULER.later(PARTITION_S, NETWORK.heal, {})
        elif self._fault == "node-crash" and (host := endpoint.other.process.host if endpoint else stage.leader()):
            SCHEDULER.later(stage.rng.uniform(0, 0.005), stage.kill, host)
            SCHEDULER.later(stage.rng.choice((0.1, 1)), stage.start, host)

    def _passes_checks(self):
        return self._stage.run("health") == 0 and not self._stage.diagnose()

    def _finish(self):
        stage, operation = self._stage, self._operation
        operation.finish()
        stage.require(
            stage.wait(operation.is_complete, REST_S), FINISHES, "the runbook does not complete the operation"
        )
        passes = stage.wait(lambda: self._passes_checks() or stage.pause(1), CHECKS_S)
        stage.require(passes, FINISHES, "the operation is complete, and a check still fails")

    def _lose_disks(self):
        stage = self._stage
        stage.back_up()
        stage.wipe(leader := stage.wait(stage.leader))
        stage.back_up()
        stage.require_writes(f"after the loss of the disk of {leader.name}")
        stage.lose_everything(leader)
        self._operation.restore()
        stage.require_writes("after the loss of all disks")
