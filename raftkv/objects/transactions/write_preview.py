"""Previews writes to one object on its current state, to see whether they would change a transaction's reads.

It applies them to an overlay, and sends only reads. `overlap` guesses without any, which is too coarse for a refusal.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any, Final

from raftkv.objects import edit_scripts
from raftkv.objects.transactions.keyed_overlays import DictOverlay, SetOverlay
from raftkv.objects.transactions.list_overlay import ListOverlay
from raftkv.objects.transactions.overlay import CounterOverlay, Overlay
from raftkv.objects.transactions.queries import Args, combine
from raftkv.objects.transactions.snapshot import Send, Snapshot

_LIST_EDITS: Final = {script.encode() for script in (edit_scripts.INSERT, edit_scripts.POP, edit_scripts.DELETE_SLICE)}


class _CurrentState(Snapshot):
    """Reads each reply once, at any moment, so that a busy object causes no conflict."""

    async def read(self, reads: Sequence[Args], send: Send) -> list[Any]:
        if queries := combine({read for read in reads if read not in self.seen}):
            for query, reply in zip(queries, await send([query.args for query in queries]), strict=True):
                self.seen.update(query.split(reply))
        return [self.seen[read] for read in reads]


async def would_change(key: bytes, writes: Sequence[Args], seen: Mapping[Args, Any], send: Send) -> bool:
    """Return whether an object's `writes` to `key` would change one of the replies in `seen`; without any, the object."""
    state, kind = _CurrentState([]), _overlay_class(next(iter(seen or writes)))

    async def send_once(reads: Sequence[Args]) -> list[Any]:
        return await state.read(reads, send)

    before, after, applied = kind(key, state), kind(key, state), list[Args]()
    for write in writes:
        for step in await _plain_steps(key, write, after, send):
            await after.run(step, send_once, applied)
    if not applied or not seen:
        return bool(applied)
    for read, reply in seen.items():
        question = (b"HPTTL", *read[1:]) if read[0] == b"HPEXPIRETIME" else read
        if await after.run(question, send_once, []) not in (reply, await before.run(question, send_once, [])):
            return True
    return False


def _overlay_class(command: Args) -> type[Overlay]:
    name = command[0]
    if name.startswith((b"H", b"RAFTKV.H")):
        return DictOverlay
    if name.startswith((b"L", b"RP")) or command[1] in _LIST_EDITS:
        return ListOverlay
    return CounterOverlay if name in (b"GET", b"SET", b"INCRBY") else SetOverlay


async def _plain_steps(key: bytes, write: Args, overlay: Overlay, send: Send) -> list[Args]:
    """Return `write`, or for an edit inside a list, which no overlay makes, the commands that rewrite the list."""
    if write[0] != b"LREM" and not (write[0] == b"EVAL" and write[1] in _LIST_EDITS):
        return [write]
    old = await overlay.run((b"LRANGE", key, b"0", b"-1"), send, [])
    new = _edited(old, write)
    return [] if new == old else [(b"DEL", key), (b"RPUSH", key, *new)]


def _edited(old: list[bytes], write: Args) -> list[bytes]:
    new = [*old]
    if write[0] == b"LREM":
        if write[3] in new:
            new.remove(write[3])
    elif (script := write[1].decode()) == edit_scripts.INSERT:
        new.insert(int(write[5]), write[6])
    elif script == edit_scripts.DELETE_SLICE:
        del new[slice(*map(int, write[5:]))]
    elif -len(new) <= int(write[5]) < len(new):
        del new[int(write[5])]
    return new
