"""A leader that delivers keyspace notifications to a subscriber."""

from tests.node.router.blocking_node import Node

SUBSCRIBER = 2


class NotifyingNode(Node):
    """A node that also delivers the messages of its entries, as the replica does."""

    def apply(self, payload):
        index = self.replica.applied_index + 1
        applied = self.replica.machine.apply(index, self.replica.term, payload)
        self.router.applied(index, applied.session_batches, self.now_ms, applied.pushed)
        self.router.published(applied.published)

    def events(self):
        """Remove the subscriber's messages, and return them as "database event key"."""
        pushes, self.replies[SUBSCRIBER] = self.answers(SUBSCRIBER), []
        found = [message[2:] for push in pushes for message in push.messages if message[0] == b"pmessage"]
        return [(channel[11:].replace(b"__:", b" ") + b" " + key).decode() for channel, key in found]

    def wait(self, ms):
        """Let the log clock advance."""
        self.pass_time(ms)
        self.settle()
