"""A state machine with a leader's dry run in front of it, and a second one that only replays the records."""

from types import SimpleNamespace

from msgspec.structs import replace

from raftkv.kv.batch import FORMAT_VERSION, Batch, SessionBatch, encode_batch
from raftkv.kv.commands.table import encode_commands, parse_request
from raftkv.kv.scripts.dry_run import DryRun
from raftkv.kv.state_machine import KvMachine
from raftkv.kv.versions import MACHINE_VERSION
from tests.node.router.memory_store import MemoryRows

WALL_MS = 1_700_000_000_123


def words(request):
    """Return a request with every argument as bytes."""
    return [word if isinstance(word, bytes) else str(word).encode() for word in request]


def command(*request):
    """Parse a request."""
    return parse_request(words(request), lambda: 12345)


class Rig:
    """Applies each batch to `machine` and to `follower`, and checks that they agree. Only `machine` takes effects."""

    def __init__(self, interpreter, version=MACHINE_VERSION):
        self.interpreter, self.version = interpreter, version
        self.machine, self.follower = KvMachine(MemoryRows()), KvMachine(MemoryRows())
        self.messages = []
        self._sequence = 1

    def batch(self, *commands):
        """Return the next batch, without records."""
        first, self._sequence = self._sequence, self._sequence + len(commands)
        group = SessionBatch(0, b"s" * 16, first, first - 1, len(commands), encode_commands(commands))
        return Batch(FORMAT_VERSION, self.version, WALL_MS, [group])

    def dry_run(self, batch, **limits):
        """Return a finished dry run of `batch`."""
        run = DryRun(self.interpreter, SimpleNamespace(count_subscribers=lambda channel, shard: 0), **limits)
        self.machine.dry_run(1, batch, run)
        return run

    def records(self, batch):
        """Return the records of a dry run of `batch`."""
        return self.dry_run(batch).records

    def apply(self, batch, records, effects=None):
        """Commit `batch` with `records` and `effects`, and return the replies."""
        batch, index = replace(batch, scripts=records), self.machine.applied_index + 1
        applied = self.machine.apply(index, 1, encode_batch(replace(batch, effects=effects)))
        replayed = self.follower.apply(index, 1, encode_batch(batch))
        assert repr(replace(replayed, steps=0)) == repr(replace(applied, steps=0))  # a NaN is not equal to itself
        assert self.follower.digest == self.machine.digest
        assert not applied.faults
        self.messages += [(message.channel, message.text) for message in applied.messages]
        return applied.session_batches[0].replies

    def run(self, *commands):
        """Commit `commands` in one entry after a dry run, and return their replies."""
        batch = self.batch(*commands)
        run = self.dry_run(batch)
        return self.apply(batch, run.records, run.effects)

    def do(self, *request):
        """Commit one request, and return its reply."""
        return self.run(command(*request))[0]

    def eval(self, source, *arguments):
        """Run a script without keys."""
        return self.do("EVAL", source, 0, *arguments)
