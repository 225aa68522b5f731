"""`Machine`: the class that users subclass. It adds dataclass conversion and `replicated` to `MachineBase`."""

from dataclasses import dataclass, field
from typing import Any, Self, dataclass_transform

from raftkv.client.source import Source
from raftkv.objects.machine.definition import MachineBase
from raftkv.objects.machine.proxy import replicate


@dataclass_transform(field_specifiers=(field,))
class Machine(MachineBase):
    """Base class of user-defined replicated state machines::

        class Bank(raftkv.Machine):
            accounts: dict[str, int] = field(default_factory=dict)

            @raftkv.command
            def deposit(self, who: str, amount: int) -> int:
                self.accounts[who] = self.accounts.get(who, 0) + amount
                return self.accounts[who]

        with raftkv.Node("data") as node, Bank.replicated(node, "bank") as bank:
            bank.deposit("alice", 5)

    docs/guides/state-machines.md introduces machines, and shows how to change their classes.

    Each subclass becomes a dataclass, whose fields are the state. The fields need defaults, because the initial state
    is a saved and restored copy of ``Bank()``. If that copy changes the type of a default, raftkv logs
    ``default_converted``. ``ClassVar`` and ``Final`` fields are constants, and a ``Final`` field may not be mutable.

    If a saved state does not fit the class, raftkv calls the static method ``migrate_fields(saved: dict) -> dict``
    once. Raise ``ValueError`` there to reject bad data. Collections and records arrive in plain form, because their
    classes may have changed. Those that you return are converted to the types of the new class.

    - Numbers, strings, bytes, None, decimals, UUIDs, dates, times and timedeltas arrive with their own types.
    - A tuple, named tuple, set or frozenset arrives as a list, or as a tuple if it is a dict's key.
    - A dataclass, attrs class or Struct arrives as a dict, or as a list if it has ``array_like=True``.
    - An enum's member arrives as the member that now has the same name. A deleted member arrives as its old value.
    - The fields of a record in an untyped place, such as a bare ``list``, arrive with the types that the record's class
      declares now. If that class or field is gone, a decimal arrives as text, and an enum's member as its value.

    Keep each saved enum in the machine's module until the state is migrated. A snapshot identifies a declared enum only
    by the names of its members, so exactly one of your enums must share a name with the saved enum, and it must not
    have both gained and lost names. Otherwise, for example if you have renamed a member, the machine does not open. The
    error then shows a line to add to your class, such as ``saved_enums = {"tickets[]": Status}``. Write that line
    without an annotation. If you delete the enum too early, another enum is taken for it if that one has all of the
    saved names, or only saved names.

    A hook with the former name ``migrate_state`` expects text, and the values of enums. So the machine does not open
    with that hook if the state has enum members, decimals, UUIDs, bytearrays, dates, times, timedeltas or naive
    datetimes.
    """

    def __init_subclass__(cls, **options: Any) -> None:
        super().__init_subclass__(**options)
        dataclass(cls)

    @classmethod
    def replicated(
        cls, where: Source, name: str, *, timeout: float = 60.0, check: bool | None = None, accept_changes: bool = False
    ) -> Self:
        """Open the replicated machine `name` and follow its state until `close` or the end of a ``with`` block.

        The machine's *journal* records each call with its effect: whether the call raised, a hash of the result, and
        hashes of the state. The effect that was reported to the caller counts, whichever release made the call. If a
        call has another effect with your class, or its arguments do not decode whole, the machine does not open. A
        machine that is already open stops, saves nothing, and raises `Unavailable`. A different result alone is
        accepted if the state proves to be the same. Two edits are always refused: renumbering an enum, and giving a
        parameter an unrelated scalar type, such as ``str`` in place of ``int``.

        A state of up to 1 KiB is compared after every call, and a state of n KiB after every nth call. The state is also
        compared before each snapshot, when a caller closes the machine, and within a second of a call (or a second per
        100 KiB). In between, only results and exceptions reveal a difference. The first program to compare decides
        which state is right, even if another release made some of the calls.

        Args:
            where: An embedded node or a blocking client. On a client, the machine compares its state with the cluster's
                every second. After about 5 seconds without success, its queries raise `Unavailable`, unless the
                connected node merely has no leader and is not cut off. To allow any delay, pass
                ``client.reading("local")``.
            name: The key under which the machine is stored. The machine also uses keys that begin with ``NAME:``. If
                you delete these keys, for example with ``FLUSHALL``, every process raises `Unavailable` from the next
                command on, until you restart the process.
            timeout: Seconds allowed for catching up with the latest state.
            check: Before sending a command, run it on two copies of the state and reject it if the results differ. By
                default this is on in Python's development mode (``python -X dev``).
            accept_changes: If past calls have other effects with this class than they had, keep the new effects
                instead of refusing. Pass this once, for example after you have fixed a bug. raftkv replays the calls
                since the last snapshot with the new code, saves the result, and stops the programs that have the old
                state. If one of those calls now raises, the call is undone, although it was acknowledged. So to keep
                the calls of a command that you retire, first let the old programs `close` the machine.

                The call history of a typed snapshot (see `snapshot`) is replayed too. But if one of those calls now
                raises, the snapshot's data stays uncorrected, and raftkv logs ``calls_not_replayed``. So apply
                corrections before you retire a command, or put the command's old body back while you apply them.

        Returns:
            A proxy with the methods of the class. A command returns once this process has applied it. A query reads
            this process's copy of the state. Both may raise the errors of `raftkv.client.Client`: after `Refused` or
            `InvalidRequest` the command was not applied, and after `Uncertain` it may have been.

        Raises:
            InvalidSettings: The class cannot be replicated. The message says why.
            Unavailable: The cluster did not reply in time.
            UnknownFormat: The cluster uses a command version that this class lacks, or the class has changed in a way
                that would lose data. The message names the change.
        """
        return replicate(cls, where, name, timeout, check, accept_changes)
