"""State machines that take the steps of a split, without nodes around them."""

from types import SimpleNamespace

from msgspec.structs import replace

from raftkv.kv.batch import FORMAT_VERSION, Batch, SessionBatch, encode_batch
from raftkv.kv.command import Kind
from raftkv.kv.commands.table import encode_commands, parse_request
from raftkv.kv.scripts.dry_run import DryRun
from raftkv.kv.shards import steps
from raftkv.kv.shards.state import Group, GroupMember
from raftkv.support.slots import HOME
from tests.kv.driver import Driver, arguments
from tests.server.lua.inline import shared_process

CUT = steps.Cut("child", 8192, 16383, (GroupMember("n4", 4, "n4:1"),), 4000)
"""Keys with the tags {b} and {c} stay, and those with {a} and {d} move."""


class Machine(Driver):
    def step(self, step):
        self.apply(encode_batch(Batch(FORMAT_VERSION, self.version, self.now_ms, [], step=step)))
        return self.machine.shards

    def logged(self, request, database=0):
        """Apply any request in an entry, after a dry run."""
        commands = encode_commands([parse_request(arguments(request), lambda: 1, database=database)])
        one = SessionBatch(0, self.session, self.next, self.next - 1, 1, commands)
        self.next += 1
        batch = Batch(FORMAT_VERSION, self.version, self.now_ms, [one])
        if b"eval" in arguments(request):
            run = DryRun(shared_process(), SimpleNamespace())
            self.machine.dry_run(1, batch, run)
            batch = replace(batch, scripts=run.records)
        self.last = self.apply(encode_batch(batch))
        assert not self.last.faults
        return self.last.session_batches[0].replies[0]

    def do(self, request, database=0):
        """Return the reply. A read must give the same one on every path."""
        command = parse_request(arguments(request), lambda: 1, database=database)
        reply, machine = self.logged(request, database), self.machine
        if command.kind is Kind.READ:
            assert machine.read(command) == machine.view().read(command) == machine.read_concurrently(command) == reply
            assert machine.read_gets([command], 1 << 40) in ([], [reply])
        return reply

    def data(self):
        """Return the rows of all keys."""
        return [row for row in self.store.scan(b"", b"\xff") if row[0][:1] in b"kexyn"]

    def sweep(self):
        for _ in range(1000):
            if self.machine.swept is None:
                return
            self.pass_ms(self.machine.next_expiry_ms - self.now_ms)
        raise AssertionError("the sweep does not end")


def unsharded(*requests):
    machine = Machine()
    machine.configure(b"members")
    machine.write("del nothing", *requests)
    return machine


def enabled(*requests):
    machine = unsharded(*requests)
    machine.step(steps.Enable())
    return machine


def cut(parent):
    """Begin a split, and return the waiting child."""
    parent.step(CUT)
    child = Machine()
    child.follow(parent.log)
    child.now_ms = parent.now_ms
    child.step(steps.Fork("child", Group(HOME, (), True)))
    return child


def release(parent, child):
    child.step(steps.Open("child", parent.step(steps.Release("child")).split_of("child").clock_ms))


def news_of(child):
    state = child.machine.shards
    return steps.Learn(state.family, state.splits, (Group(state.group, CUT.members, True),))


def split(parent):
    """Return the parent and its open child. Neither has swept."""
    child = cut(parent)
    release(parent, child)
    return parent, child
