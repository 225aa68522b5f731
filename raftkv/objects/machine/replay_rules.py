"""Whether a replay by an edited class may replace a machine's stored state, as pure decision tables.

`MachineState` gathers the facts and performs the actions. Each table is a total function, and the tests enumerate every
combination of facts. The tables follow from four rules:

1. *Other data needs consent.* The program gives it with `accept_changes=True`, or with a `migrate_fields` that has
   converted the state from which the replay starts.
2. *A mistake is no consent.* Without `accept_changes=True`, a replay must keep every saved value. It may run because
   `migrate_fields` has failed, and would give past calls the effects of the new commands.
3. *No change is silent.* A replay that changes or migrates the data logs a warning.
4. *Only an opening machine is rewritten.* Afterwards the program has seen the state, so a difference stops it.
"""

import enum


class ReplayCause(enum.Enum):
    """Why the calls that a snapshot covers are replayed."""

    ACCEPTED_CHANGES = "the program has passed accept_changes=True"
    MISMATCH = "the snapshot does not load whole into this class"
    LOST_TYPES = "the snapshot loads, but some values would lose their types"


class ReplayAction(enum.Enum):
    """What becomes of the replayed state."""

    DISCARD = "load or refuse the snapshot, as if it had no call history"
    USE = "use it; it has the stored data"
    USE_AND_WARN = "use it and warn; a migration has led to the stored data"
    REPLACE = "warn, and make it a new generation of the stored state"


def decide_replay(cause: ReplayCause, *, differs: bool, migrated: bool, loses_values: bool) -> ReplayAction:
    """Decide on the result of a replay in which every call has succeeded.

    Args:
        differs: its data is not that of the snapshot.
        migrated: `migrate_fields` has converted the state from which it started.
        loses_values: it lacks a value of the snapshot, even under another name.
    """
    if loses_values and cause is not ReplayCause.ACCEPTED_CHANGES:
        return ReplayAction.DISCARD
    if not differs:
        return ReplayAction.USE_AND_WARN if migrated else ReplayAction.USE
    if migrated or cause is ReplayCause.ACCEPTED_CHANGES:
        return ReplayAction.REPLACE
    return ReplayAction.DISCARD


class DivergenceAction(enum.Enum):
    """What a process does when its state or a result is not what the journal records."""

    STOP = "stop following the journal"
    REPLACE = "warn, and make this state a new generation of the stored state"
    CONTINUE = "warn; this state already is a new generation"


def decide_divergence(*, opening: bool, accept_changes: bool, rewritten: bool) -> DivergenceAction:
    """Decide on a difference from the journal. `rewritten` means that this process has begun a new generation."""
    if not (opening and accept_changes):
        return DivergenceAction.STOP
    return DivergenceAction.CONTINUE if rewritten else DivergenceAction.REPLACE
