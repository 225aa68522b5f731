"""A router under `emulate_redis`. Connection 1 tracks keys, and connection 2 writes."""

from raftkv.kv.replies import OK, Pushes
from raftkv.node.router.interfaces import NodeFacts
from tests.node.router.harness import RouterHarness

ALL = ("invalidate", None)


def changed(*keys):
    return "invalidate", [key.encode() for key in keys]


def names_in(pushes):
    """Return the sorted keys of `pushes`, none of which may be the null invalidation."""
    return sorted(key.decode() for _, keys in pushes for key in keys)


def script(body, *keys):
    return [b"EVAL", body.encode(), b"%d" % len(keys), *(key.encode() for key in keys)]


class Caching(RouterHarness):
    def __init__(self, options="", **settings):
        super().__init__(emulates_redis=True, **settings)
        self.facts = NodeFacts(emulates_redis=True)
        self.lead()
        for number in (2, 3):
            self.router.open(number, f"127.0.0.1:{number}")
        self.write("SET k old")
        assert self.run("HELLO 3", f"CLIENT TRACKING ON {options}")[1] == OK

    def take(self, connection=1):
        """Remove and return what the connection has received. A push becomes a tuple."""
        found = []
        for reply in self.replies.pop(connection, []):
            found += [(kind.decode(), *rest) for kind, *rest in reply.messages] if type(reply) is Pushes else [reply]
        return found

    def settle(self):
        while self.replica.contexts or not self.replica.log_is_applied or self.replica.slow:
            self.commit()
            self.confirm()
            if self.replica.slow:
                command, done = self.replica.slow.pop()
                done(self.replica.machine.view().read(command))
                self.flush()

    def drain(self):
        """Return what connection 1 receives in each loop iteration, until no slice is left."""
        slices = []
        while self.router.tracking.backlog.jobs:
            self.flush()
            slices.append(self.take())
        return slices

    def run(self, *lines, connection=1):
        self.do(*lines, connection=connection)
        self.settle()
        return self.take(connection)

    def write(self, *lines):
        """Write on connection 2, and return what connection 1 has received."""
        self.do(*lines, connection=2)
        self.commit()
        return self.take()
