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

    Each subclass becomes a dataclass. Its fields need defaults, because ``Bank()`` is the initial state.

    If a saved state does not fit the class, a static method ``migrate_fields(saved: dict) -> dict`` may convert it.
    """

    def __init_subclass__(cls, **options: Any) -> None:
        super().__init_subclass__(**options)
        dataclass(cls)

    @classmethod
    def replicated(
        cls, where: Source, name: str, *, timeout: float = 60.0, check: bool | None = None, accept_changes: bool = False
    ) -> Self:
        """Open the replicated machine `name` and follow its state until `close` or the end of a ``with`` block.

        Args:
            where: An embedded node or a blocking client.
            name: The key under which the machine is stored.
            timeout: Seconds allowed for catching up with the latest state.
            check: Before sending a command, run it on two copies of the state and reject it if the results differ. By
                default this is on in Python's development mode (``python -X dev``).
            accept_changes: If past calls have other effects with this class than they had, keep the new effects
                instead of refusing. This rewrites history, and stops the programs that have the old state. If a call
                that the snapshot covers now raises, the snapshot is kept instead, with a warning.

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
