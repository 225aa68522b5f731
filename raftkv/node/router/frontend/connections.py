"""`Connections`: the client connections of a node, and the only way to send replies to one or to close it."""

from collections.abc import Callable

from raftkv.kv.replies import Reply
from raftkv.node.router.connection import Connection
from raftkv.node.router.interfaces import ReplyCallback
from raftkv.node.router.shards.feature import Sharding


class Connections:
    """The table of connections. `reply` passes replies to the server."""

    sharding: Sharding
    """Completes the redirects among the replies. It is constructed later than this table, and then set."""

    def __init__(self, reply: ReplyCallback) -> None:
        self._reply = reply
        self.by_id: dict[int, Connection] = {}
        self.dirty: list[Connection] = []
        """Those that have replies to deliver or requests to dispatch."""
        self.on_close: list[Callable[[Connection], None]] = []
        """Called in order for a connection that is about to be closed."""
        self.last_reply_error: Exception | None = None
        """The last exception raised by `reply`. Its connection was closed."""

    def send_replies(self, connection: Connection, replies: list[Reply], close: bool, pushes: int = 0) -> None:
        """Pass replies to the server; see `ReplyCallback`."""
        try:
            if self.sharding.active:
                replies = self.sharding.add_addresses(replies)
            self._reply(connection.id, replies, connection.protocol, close, pushes)
        except Exception as error:  # a failure affects only its own connection
            self.last_reply_error = error
            self.close(connection)

    def close(self, connection: Connection) -> None:
        """Stop serving `connection`. It stays in the table until the server reports that its socket is closed."""
        connection.leave_fast_path()
        for forget in self.on_close:
            forget(connection)
        connection.close()

    def disconnect(self, connection: Connection) -> None:
        """Close another client's connection, with the same effect as if that client had disconnected."""
        del self.by_id[connection.id]
        self.close(connection)
        self.send_replies(connection, [], close=True)
