"""The files in `data/`. This module imports nothing of raftkv, because both the releases and today's code use it."""

import hashlib
import lzma
from pathlib import Path

import msgspec

DATA = Path(__file__).resolve().parent / "data"
PICKLED_ADDRESS = "127.0.0.1:1"
"""The node that the objects in `pickles.json` name. A test replaces it."""
_LONGEST_REPLY_BYTES = 512


class Step(msgspec.Struct, array_like=True):
    """One log entry and what the release made of it."""

    term: int
    is_batch: bool
    payload: bytes | None
    """A batch, a configuration, or None for a no-op."""
    requests: list[str]
    """The commands in the entry, abbreviated, for the message of a failed test."""
    groups: list[tuple[bytes, int, str | None, list[bytes]]]
    """For each session batch: its session, its first sequence number, why it was rejected, and the encoded replies."""
    digest: bytes
    load: int | None = None
    """What the entry was charged, in steps. Version 1 logs pin that with commands that use up the rest of the budget."""


def abridged(encoded_reply):
    """An encoded reply as it is recorded: its hash, if it is long."""
    return (
        encoded_reply
        if len(encoded_reply) <= _LONGEST_REPLY_BYTES
        else b"sha256:" + hashlib.sha256(encoded_reply).digest()
    )


def save_log(path, steps):
    """Write a recorded log."""
    path.write_bytes(lzma.compress(msgspec.msgpack.encode(steps)))


def load_log(path):
    """Read a recorded log."""
    return msgspec.msgpack.decode(lzma.decompress(path.read_bytes()), type=list[Step])


def save_logs(path, logs):
    """Write several recorded logs, each as a pair of its name and its steps."""
    save_log(path, logs)


def load_logs(path):
    """Read what `save_logs` wrote."""
    return msgspec.msgpack.decode(lzma.decompress(path.read_bytes()), type=list[tuple[str, list[Step]]])


def field_names(value, place="0"):
    """The name of each field of a message, nested ones included, by its position, such as "0.2.1"."""
    is_struct = isinstance(value, msgspec.Struct)
    names = {f"{place}.{number}": name for number, name in enumerate(value.__struct_fields__)} if is_struct else {}
    parts = msgspec.structs.astuple(value) if is_struct else value if isinstance(value, tuple) else ()
    for number, part in enumerate(parts):
        names |= field_names(part, f"{place}.{number}")
    return names
