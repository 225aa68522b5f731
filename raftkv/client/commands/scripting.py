"""Lua scripts. See https://redis.io/docs/latest/commands/?group=scripting."""

from typing import Any

from raftkv.client.command import Command, Key, Kind, Value, about_node, method, read, write
from raftkv.client.replies import as_done, as_flags, as_is, as_string


class ScriptCommands:
    """Lua scripts. As in redis-py, the first `numkeys` of `keys_and_args` become KEYS, and the others ARGV."""

    @method
    def eval(self, script: Key, numkeys: int, *keys_and_args: Value) -> Command[Any, Any]:
        """EVAL: run `script` atomically and return its result. It is applied once, even if the request is resent."""
        return write(as_is, "EVAL", script, numkeys, *keys_and_args)

    @method
    def evalsha(self, sha: Key, numkeys: int, *keys_and_args: Value) -> Command[Any, Any]:
        """EVALSHA: like `eval`, for the stored script with this SHA1.

        Raises:
            ReplyError: With the code ``NOSCRIPT`` if no such script is stored.
        """
        return write(as_is, "EVALSHA", sha, numkeys, *keys_and_args)

    @method
    def eval_ro(self, script: Key, numkeys: int, *keys_and_args: Value) -> Command[Any, Any]:
        """EVAL_RO: like `eval`, for a script that may only read."""
        return read(as_is, "EVAL_RO", script, numkeys, *keys_and_args)

    @method
    def evalsha_ro(self, sha: Key, numkeys: int, *keys_and_args: Value) -> Command[Any, Any]:
        """EVALSHA_RO: like `evalsha`, for a script that may only read."""
        return read(as_is, "EVALSHA_RO", sha, numkeys, *keys_and_args)

    @method
    def script_load(self, script: Key) -> Command[bytes, str]:
        """SCRIPT LOAD: store `script` in the cluster and return its SHA1."""
        return about_node(as_string, "SCRIPT", "LOAD", script)  # repeating it is harmless, so it needs no session

    @method
    def script_exists(self, *shas: Key) -> Command[list[bool], list[bool]]:
        """SCRIPT EXISTS: return for each SHA1 whether that script is stored."""
        return about_node(as_flags, "SCRIPT", "EXISTS", *shas)

    @method
    def script_flush(self) -> Command[bool, bool]:
        """SCRIPT FLUSH: delete all stored scripts and return True."""
        return Command((b"SCRIPT", b"FLUSH"), Kind.OTHER, as_done)
