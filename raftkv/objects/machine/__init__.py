"""User-defined replicated state machines.

A call of a command is appended to a journal in the cluster. Every process that opens the machine applies the journal to
its own copy of the state. The cluster's nodes never run the user's code.

::

    api.py               Machine, the class that users subclass
    definition.py        its base methods, the decorators, and the introspection of subclasses
    proxy.py             the object that `Machine.replicated` returns
    contact.py           ends its plain queries when the state no longer follows the cluster
    programs.py          lists the command versions that each process supports
    state.py             applies records to a machine: versions, rollback, determinism checks
    flat_copy.py         a copy of a state without nested parts, for quick rollbacks
    replay_rules.py      decides whether a replay by an edited class replaces the stored state
    records.py           the stored format of records and snapshots
    outcomes.py          compares what calls did in this process with what the journal records
    digests.py           the hashes of states and results that it compares
    shapes.py            describes and compares the types of fields and parameters
    loading.py           loads a snapshot into a changed class, or migrates it
    saving.py            serialises a state, and verifies that it restores
    typed_snapshots/     stores and restores the types that the annotations do not
    hidden_state.py      detects state outside the fields
    alias_check.py       checks that a state can be saved and restored exactly
    type_check.py        compares a state with its restored copy, type by type
    state_diff.py        strict comparison of states
    journal.py           the ordered records and their snapshot, stored as a stream and a list
    purge.py             erases past calls from journals and snapshots
    journal_follower.py  keeps a state up to date with a journal; also used by `syncobj`
"""

from typing import TYPE_CHECKING

from raftkv.support.lazy import lazy_exports

if TYPE_CHECKING:
    from raftkv.objects.machine.api import Machine
    from raftkv.objects.machine.definition import command, query
else:
    __getattr__, __dir__ = lazy_exports(__name__, {"api": "Machine", "definition": "command query"})

__all__ = ["Machine", "command", "query"]
