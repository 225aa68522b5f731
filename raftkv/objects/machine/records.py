"""The stored format of a machine: its journal records and its snapshot.

Each is a MessagePack array. Readers ignore elements at the end that they do not know, so the format grows there, and
every field that has a default may be missing.
"""

from __future__ import annotations

from msgspec import Struct

Shape = dict[str, list[str]]
"""The types that may occur at each path within a value. See `shapes`."""
Digest = dict[str, int]
"""A hash of the values at each path within a value. See `digests`."""


class Call(Struct, frozen=True, array_like=True, tag="call"):
    """Journal record that runs a command.

    Attributes:
        arguments: Encoded for the signature of `version`.
        id: The name under which its `Effect` is recorded, or empty if it never will be.
        checked: Whether that effect includes the state.
        edited: Whether the caller's parameters have another shape than the `ActiveVersion`.
    """

    command: str
    version: int
    arguments: bytes
    id: bytes = b""
    checked: bool = False
    edited: bool = False


class Effect(Struct, frozen=True, array_like=True):
    """What a call did in one process. States are comparable only within one `generation`."""

    raised: bool
    result: Digest
    state: Digest | None
    generation: int


class ActiveVersion(Struct, frozen=True, array_like=True):
    """The active version of a command, with the names and the shape of its parameters."""

    version: int
    parameters: list[str]
    shape: Shape | None = None


class Control(Struct, frozen=True, array_like=True, tag="agreed"):
    """Journal record that changes no field of the machine. Its tag is part of the stored format.

    Attributes:
        commands: The versions to activate.
        probe: If not empty, the record counts as a checked call with this id that does nothing.
        receipt: The effects that calls had in the writer's process, by their ids.
        generation: If not 0, the state was migrated to this generation, and programs that have an older one must stop.
    """

    commands: dict[str, ActiveVersion] = {}
    probe: bytes = b""
    receipt: dict[bytes, Effect] = {}
    generation: int = 0


class Applied(Struct, frozen=True, array_like=True):
    """A call that a process has applied. It is `confirmed` once the journal has a receipt with the same effect."""

    id: bytes
    command: str
    effect: Effect
    confirmed: bool


class Saved(Struct, frozen=True, array_like=True):
    """A snapshot.

    Attributes:
        commands: The active versions.
        time_ms: The log time.
        state: The serialised machine, whose `shape` and `digest` follow.
        generation: The number of migrations so far.
        calls: The latest calls, whose receipts may follow in the journal.
    """

    commands: dict[str, ActiveVersion]
    time_ms: int
    state: bytes
    shape: Shape | None = None
    digest: Digest | None = None
    generation: int = 0
    calls: list[Applied] = []
