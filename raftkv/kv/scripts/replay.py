"""Applies the scripts of an entry by replaying the records that the leader's dry run made.

The n-th script that an entry executes takes its n-th record. A record *fits* if its calls return the replies that they
returned in the dry run. The script would then have made the same calls and returned the same result here, whatever else
differs between the two states.

Invariants:

- A script without a fitting record has no effect, and neither has the transaction around it. The command is deferred
  (`kv.apply.deferral`), so it is submitted again and gets a new dry run. A wrong dry run thus never causes a wrong state.
- An aborted script has no effect, and neither has the transaction around it. Its error is the reply.
- A script that raises an error keeps the effects of its earlier calls, as in Redis.
- A script's messages are published only if its effects are kept.
"""

from typing import Final, NoReturn

import msgspec
from xxhash import xxh3_128

from raftkv.errors import ProtocolError
from raftkv.kv.batch import ScriptMessage, ScriptRecord
from raftkv.kv.command import Read, Write
from raftkv.kv.command_codec import stop_at_unknown
from raftkv.kv.commands import families
from raftkv.kv.commands.functions import NO_FUNCTION, CallFunction, LoadLibraries
from raftkv.kv.commands.scripting import NO_SCRIPT, Eval, Mode, StaleDryRun, declared_flags
from raftkv.kv.execute import Misrouted, apply_one
from raftkv.kv.replies import CommandError, Failure, Reply, decode_replies, encode_one_reply
from raftkv.kv.state.keyspace import Changes
from raftkv.kv.stored_scripts import libraries, script_cache

_MAX_INLINE_BYTES: Final = 4 << 10
"""An entry with more bytes of calls is applied in a worker thread from the start. This affects scheduling only."""

_UNDECLARED_KEY: Final = Failure(
    "ERR",
    "Script attempted to access keys that do not hash to the same slot, or that this group does not serve; "
    "give its keys one hash tag and pass them in KEYS; the script had no effect",
)
_MAY_WRITE: Final = Failure("ERR", "Can not execute a script with write flag using *_ro command.")

_encode: Final = msgspec.msgpack.Encoder().encode


def is_slow(records: list[ScriptRecord]) -> bool:
    """Return whether replaying `records` may take too long for the event loop."""
    return any(record.slow for record in records) or sum(len(record.calls) for record in records) > _MAX_INLINE_BYTES


def _resolved(call: CallFunction, changes: Changes) -> tuple[CallFunction, int]:
    """Return `call` with the hash of its library, so that its record fits no other code, and its `script_cache` flags."""
    target = libraries.find_function(changes, call.name)
    if target is None:
        raise CommandError(NO_FUNCTION)
    if call.mode is Mode.READ_ONLY and not target.read_only:
        raise CommandError(_MAY_WRITE)
    flags = script_cache.NO_WRITES if target.read_only else 0
    return msgspec.structs.replace(call, sha=target.sha, name=target.name), flags


class CallHash:
    """Applies the calls of one script, and hashes its request and their replies."""

    def __init__(self, script: Eval, changes: Changes) -> None:
        self._changes = changes
        self._hash = xxh3_128(_encode(script.identity()))

    def apply(self, call: Read | Write) -> Reply:
        """Apply one call and return its reply.

        Raises:
            CommandError: the command that holds the script has exhausted its budget, or the call is in another slot.
        """
        changes = self._changes
        changes.budget.work(changes.rules.steps_per_script_call)
        try:
            reply = apply_one(call, changes)
        except Misrouted as error:
            raise CommandError(_UNDECLARED_KEY) from error
        if type(reply) is Failure and changes.budget.has_refused(reply):
            raise CommandError(reply)
        self._hash.update(encode_one_reply(reply))
        return reply

    def digest(self) -> bytes:
        """Return the hash so far."""
        return self._hash.digest()


class Scripts:
    """Executes the scripts of one entry. Subclasses say where a script's record comes from."""

    def __init__(self) -> None:
        self.messages: list[ScriptMessage] = []
        """What the scripts have published, in order."""

    def execute(self, script: Eval, changes: Changes) -> Reply:
        """Apply `script`, and return its reply.

        Raises:
            CommandError: it names no function that it may call.
            StaleDryRun: the script has no fitting record. It and the enclosing transaction have been undone.
        """
        if changes.is_sharded and script.mode is not Mode.LOAD:
            changes.check_keys(script.database, script.keys)
        flags: int | None = 0
        if type(script) is CallFunction:
            script, flags = _resolved(script, changes)
        elif type(script) is not LoadLibraries:
            flags = script_cache.flags_of(changes, script.sha)
            if flags is None and script.source is None:
                return NO_SCRIPT
        outermost = not changes.in_transaction
        if outermost:
            changes.begin_transaction()
        record, result = self._perform(script, changes, flags)
        if record.aborted:
            if outermost:
                changes.undo_transaction()
            changes.budget.refuse_command()  # an enclosing transaction then undoes itself
            return result
        if record.compiled and script.source is not None and (flags is None or script.mode is Mode.LOAD):
            loaded = script_cache.LOADED if script.mode is Mode.LOAD else 0
            script_cache.store(changes, script.sha, script.source, declared_flags(script.source) | loaded)
        if record.messages:
            self._publish(record.messages, changes)
        if outermost:
            changes.end_transaction()
        return result

    def _publish(self, messages: list[ScriptMessage], changes: Changes) -> None:
        before = len(self.messages)
        self.messages += messages

        def undo() -> None:
            del self.messages[before:]

        changes.on_rollback(undo)

    def _perform(self, script: Eval, changes: Changes, flags: int | None) -> tuple[ScriptRecord, Reply]:
        """Make the calls of `script`, which has `flags` if it is stored. Return its record and its result."""
        raise NotImplementedError

    def _defer(self, changes: Changes) -> NoReturn:
        """Undo the script and the transaction around it, and have its command deferred."""
        changes.undo_transaction()
        raise StaleDryRun


class Replay(Scripts):
    """Executes scripts from the `records` in their entry.

    `delays_ms` is its `Batch.script_delays_ms`.
    """

    def __init__(self, records: list[ScriptRecord], delays_ms: dict[int, int] | None = None) -> None:
        super().__init__()
        self._records = iter(records)
        self._taken = 0
        self._delays_ms = delays_ms or {}

    def delay_ms(self) -> int:
        """Return what the dry run returned at this point."""
        return self._delays_ms.get(self._taken, 0)

    def _perform(self, script: Eval, changes: Changes, flags: int | None) -> tuple[ScriptRecord, Reply]:
        record = next(self._records, None)
        if record is None:
            self._defer(changes)
        self._taken += 1
        calls = CallHash(script, changes)
        try:
            for call in families.decode_members(record.calls, changes.version):
                calls.apply(call)
            [result] = decode_replies(record.result)
        except CommandError:
            self._defer(changes)
        except ProtocolError, ValueError:
            stop_at_unknown(record.calls, families.COMMANDS, changes.version)
            self._defer(changes)
        if calls.digest() != record.digest:
            self._defer(changes)
        return record, result
