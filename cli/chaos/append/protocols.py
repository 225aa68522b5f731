"""The ways in which a client performs a list-append transaction, and what each reply says about its outcome.

Each function makes one attempt. It returns the operations with the results of their reads if the transaction committed,
and otherwise raises `NotCommitted`. The outcome is `FAILED` only where the manual promises that there was no effect, or
where the command that commits was never sent. The checker then reports any read of that transaction's appends.
"""

from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from typing import Any

from raftkv.client import Client, Transaction
from raftkv.client.direct import DirectConnection, Unreachable
from raftkv.client.replies import Answer
from raftkv.errors import RaftkvError, Refused, ReplyError, Uncertain
from raftkv.objects import ReplicatedDict
from raftkv_cli.chaos.append.history import Append, Operation, Outcome, Read

NO_EFFECT = ("CLUSTERDOWN", "OVERLOADED", "EXECABORT", "BUSY")
"""The error codes that faults can cause, and that promise that the request had no effect."""
SCRIPT_WITHOUT_SPACE = "when there is space; the script had no effect"
"""A script that meets a full disk gets the code ERR, so only the end of the message distinguishes it from a bug."""
DICT_NAME = "lists"
SCRIPT = """
local replies = {}
for i, key in ipairs(KEYS) do
    replies[i] = ARGV[i] == '' and redis.call('LRANGE', key, 0, -1) or redis.call('RPUSH', key, ARGV[i])
end
return replies
"""

Command = tuple[str, ...]


class NotCommitted(Exception):
    """A transaction failed, or its outcome is unknown. If not `is_expected`, no fault explains the reply."""

    def __init__(self, outcome: Outcome, reason: object, *, is_expected: bool = True) -> None:
        super().__init__(str(reason))
        self.outcome = outcome
        self.is_expected = is_expected


class Conflict(NotCommitted):
    """A watched key has changed. The connection is still usable."""

    def __init__(self) -> None:
        super().__init__(Outcome.FAILED, "a watched key changed")


def single(connection: DirectConnection, operations: Sequence[Operation]) -> list[Operation]:
    """Send the only operation as a plain command."""
    return _results(operations, [_commit(connection, [_command(operations[0])])])


def pipelined_multi(connection: DirectConnection, operations: Sequence[Operation]) -> list[Operation]:
    """Send MULTI, the commands and EXEC at once."""
    return _results(operations, _commit(connection, [("MULTI",), *map(_command, operations), ("EXEC",)]))


def stepwise_multi(connection: DirectConnection, operations: Sequence[Operation]) -> list[Operation]:
    """Send MULTI, the commands and EXEC, each after the reply to the previous one."""
    _queue(connection, operations)
    return _results(operations, _commit(connection, [("EXEC",)]))


def watch(connection: DirectConnection, operations: Sequence[Operation]) -> list[Operation]:
    """Watch and read the lists, and then append in MULTI, so that only WATCH keeps the reads valid.

    A read that follows the transaction's own append to that list is queued with the appends.
    """
    appended: set[object] = set()
    early: dict[int, Answer] = {}
    for position, operation in enumerate(operations):
        if isinstance(operation, Append):
            appended.add(operation.key)
        elif operation.key not in appended:
            with _before_commit():
                connection.pipeline([("WATCH", _key(operation))])  # after an error, EXEC must abort
                early[position] = connection.call(*_command(operation))
    queued = [operation for position, operation in enumerate(operations) if position not in early]
    _queue(connection, queued)
    reply = _commit(connection, [("EXEC",)])
    if reply is None and early:
        raise Conflict
    late = iter(_results(queued, reply))
    return [_result(each, early[at]) if at in early else next(late) for at, each in enumerate(operations)]


def script(connection: DirectConnection, operations: Sequence[Operation]) -> list[Operation]:
    """Run the operations in one Lua script."""
    elements = [str(operation.element) if isinstance(operation, Append) else "" for operation in operations]
    command = ("EVAL", SCRIPT, str(len(operations)), *map(_key, operations), *elements)
    return _results(operations, _commit(connection, [command]))


Protocol = Callable[[DirectConnection, Sequence[Operation]], list[Operation]]
PROTOCOLS: dict[str, Protocol] = {
    "single": single,
    "pipelined-multi": pipelined_multi,
    "stepwise-multi": stepwise_multi,
    "watch": watch,
    "lua": script,
}
"""The ways to use Redis lists, by their names in the history."""


def transact(client: Client[bytes], operations: Sequence[Operation]) -> list[Operation]:
    """Call `transact` once, on lists that are the values of a `ReplicatedDict`. An append reads and assigns its list.

    The client's own reruns and resends are part of that call, which promises to commit at most once.
    """
    lists: ReplicatedDict[Any] = ReplicatedDict(client, DICT_NAME)

    def work(transaction: Transaction[bytes]) -> list[Operation]:
        view = lists.using(transaction)
        results: list[Operation] = []
        for operation in operations:
            elements = view.get(operation.key, [])
            if isinstance(operation, Append):
                view[operation.key] = [*elements, operation.element]
            results.append(operation if isinstance(operation, Append) else Read(operation.key, tuple(elements)))
        return results

    try:
        return client.transact(work)
    except RaftkvError as error:
        reason = f"{type(error).__name__}: {error}"
        if isinstance(error, Refused) or reason.endswith(SCRIPT_WITHOUT_SPACE):
            raise NotCommitted(Outcome.FAILED, reason) from error
        raise NotCommitted(Outcome.UNKNOWN, reason, is_expected=isinstance(error, Uncertain)) from error


def _queue(connection: DirectConnection, operations: Sequence[Operation]) -> None:
    with _before_commit():
        connection.call("MULTI")
        for operation in operations:
            connection.pipeline([_command(operation)])  # after an error, EXEC must abort


@contextmanager
def _before_commit() -> Iterator[None]:
    """Fail the transaction on any error. The caller must close the connection, so that no EXEC can follow."""
    try:
        yield
    except Unreachable as error:
        raise NotCommitted(Outcome.FAILED, f"before EXEC: {error}") from error
    except ReplyError as error:
        is_expected = error.code in (*NO_EFFECT, "UNCERTAIN")
        raise NotCommitted(Outcome.FAILED, f"before EXEC: {error}", is_expected=is_expected) from error


def _commit(connection: DirectConnection, commands: Sequence[Command]) -> Answer:
    """Send `commands`, and return the reply to the last one, which decides the outcome."""
    try:
        reply = connection.pipeline(commands)[-1]
    except Unreachable as error:
        raise NotCommitted(Outcome.UNKNOWN, error) from error
    if not isinstance(reply, ReplyError):
        return reply
    if reply.code in NO_EFFECT or str(reply).endswith(SCRIPT_WITHOUT_SPACE):
        raise NotCommitted(Outcome.FAILED, reply)
    raise NotCommitted(Outcome.UNKNOWN, reply, is_expected=reply.code == "UNCERTAIN")


def _key(operation: Operation) -> str:
    return f"list:{operation.key}"


def _command(operation: Operation) -> Command:
    if isinstance(operation, Append):
        return "RPUSH", _key(operation), str(operation.element)
    return "LRANGE", _key(operation), "0", "-1"


def _results(operations: Sequence[Operation], replies: Answer) -> list[Operation]:
    if not isinstance(replies, list) or len(replies) != len(operations):
        raise NotCommitted(Outcome.UNKNOWN, f"{len(operations)} commands got {replies!r}", is_expected=False)
    return [_result(operation, reply) for operation, reply in zip(operations, replies, strict=True)]


def _result(operation: Operation, reply: Answer) -> Operation:
    if isinstance(operation, Append):
        if isinstance(reply, int):
            return operation
    elif isinstance(reply, list):
        elements = tuple([int(each) for each in reply if isinstance(each, bytes) and each.isdigit()])
        if len(elements) == len(reply):
            return Read(operation.key, elements)
    raise NotCommitted(Outcome.UNKNOWN, f"{' '.join(_command(operation))} got {reply!r}", is_expected=False)
