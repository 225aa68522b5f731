"""`Operation`: what a trial needs to know about a command."""

from tests.server_sim import log

OPERATIONS = {}
"""The subclasses of `Operation`, by name."""


class Operation:
    """One use of a command. Declare it as `class Name(Operation, name="command-name")`, in a module of `catalog`.

    Attributes:
        words: The command line. `Stage.run` adds the options with which it reaches the cluster.
        voters, standbys: The size of the cluster.
        faults: Those that can strike it; see `trial`.
    """

    words = ()
    voters, standbys = 3, 0
    faults = ("kill", "interrupt", "reset", "partition", "node-crash")

    def __init_subclass__(cls, name=None):
        if name:
            assert name not in OPERATIONS, f"two operations are called {name}"
            OPERATIONS[name] = cls

    def __init__(self, stage):
        self.stage = stage

    def prepare(self):
        """Bring about the situation in which the operator runs the command. The nodes have not started yet."""
        self.stage.create_cluster()

    def is_complete(self):
        """Return whether the command has had its whole effect. Exit code 0 promises that."""
        raise NotImplementedError

    def has_effect(self):
        """Return whether it has had any effect. The exit codes 1 and 2 deny that."""
        return self.is_complete()

    def finish(self):
        """Do what the runbook says after an interruption."""
        if not self.is_complete():
            self.stage.run(*self.words)

    def check(self):
        """Check further rules with `Stage.require`, once the cluster has come to rest after the fault."""

    def restore(self):
        """Bring the cluster back after all its nodes have restarted empty."""
        self.stage.restore()


class Runbook(Operation):
    """A series of steps that the operator takes. "kill" stops it after one, and "node-crash" also restarts a node."""

    faults = ("kill", "node-crash")

    def __init__(self, stage):
        super().__init__(stage)
        self.remaining = self.steps()

    def steps(self):
        """Take the steps, and yield a description after each."""
        raise NotImplementedError

    def finish(self):
        """Go on from the step at which the operator has stopped."""
        for step in self.remaining:
            log.note("operator", f"goes on with {step}")
