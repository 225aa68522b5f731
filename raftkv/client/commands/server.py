"""Commands that concern a node or the whole database. See https://redis.io/docs/latest/commands/."""

from raftkv.client.command import Command, Key, Kind, Value, about_node, encode, method, read, write
from raftkv.client.replies import as_done, as_integer, as_string


class ServerCommands:
    """Commands that concern a node or the whole database, such as PING and DBSIZE."""

    @method
    def ping(self) -> Command[bytes, str]:
        """PING: return ``PONG``."""
        return about_node(as_string, "PING")

    @method
    def echo(self, message: Value) -> Command[bytes, str]:
        """ECHO: return `message` as a string."""
        return about_node(as_string, "ECHO", message)

    @method
    def info(self, *sections: str) -> Command[bytes, str]:
        """INFO: return the connected node's statistics as ``name:value`` lines, limited to `sections` if given."""
        return about_node(as_string, "INFO", *sections)

    @method
    def publish(self, channel: Key, message: Value) -> Command[int, int]:
        """PUBLISH: send `message` to the subscribers of `channel`. Return how many there are in the cluster.

        Messages are not stored. In a transaction, this command runs after the commit. It is never resent, so no
        subscriber receives a duplicate.

        Raises:
            Uncertain: The connection broke. The message may have been delivered.
        """
        return Command((b"PUBLISH", encode(channel), encode(message)), Kind.OTHER, as_integer)

    @method
    def dbsize(self) -> Command[int, int]:
        """DBSIZE: return the number of keys."""
        return read(as_integer, "DBSIZE")

    @method
    def flushdb(self) -> Command[bool, bool]:
        """FLUSHDB: delete all keys of the client's database and return True."""
        return write(as_done, "FLUSHDB")

    @method
    def flushall(self) -> Command[bool, bool]:
        """FLUSHALL: delete all keys of all databases and return True."""
        return write(as_done, "FLUSHALL")
