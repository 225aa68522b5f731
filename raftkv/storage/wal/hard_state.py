"""The durable term and vote: one file with two slots, each with a sequence number and a CRC.

A change is written and synced to the first slot, then to the second, and only then revealed to other nodes. So if one
slot is damaged, the other still holds the last revealed state:

- A crash during the first write leaves the old state in the second slot, and the new state was never revealed.
- A crash during the second write leaves the new state in the first slot.
- Later corruption of one slot leaves the same state in the other.

Alternating between the slots would save an fsync, but a corrupt newest slot would then look like a torn one. Its vote
would be forgotten, which allows two leaders in one term.

Opening the file first rewrites the newest state to both slots, because after a failed fsync the page cache may show a
state that is not on the disk. The file is preallocated, so a change never needs free space.
"""

from typing import Annotated

import msgspec
from msgspec import Meta, Struct

from raftkv.codec.envelope import ENVELOPE_BYTES, Damaged, UnknownVersion, unwrap, wrap
from raftkv.errors import Corrupt, InvalidRequest, StorageError
from raftkv.raft.types import HardState
from raftkv.storage.disk import Disk, File, TolerantReader
from raftkv.storage.repair_rules import RECOVERY_ADVICE, FileStatus, SlotsAction, decide_slots

HARD_STATE_PATH = "hard_state"
HARD_STATE_MAGIC = b"raftkvHS"
HARD_STATE_VERSION = 1
SLOT_BYTES = 4096
FILE_BYTES = 2 * SLOT_BYTES


class HardStateSlot(Struct, frozen=True, array_like=True):
    """The content of a slot."""

    sequence: Annotated[int, Meta(ge=0, le=(1 << 63) - 1)]
    state: HardState


_encoder = msgspec.msgpack.Encoder()
_decoder = msgspec.msgpack.Decoder(HardStateSlot)


class HardStateFile:
    """The open hard state file. Both slots hold `current`."""

    def __init__(self, file: File, current: HardStateSlot) -> None:
        self._file = file
        self._current = current

    @property
    def current(self) -> HardState:
        """The newest durable state."""
        return self._current.state

    @property
    def sequence(self) -> int:
        """The number of states written so far, including the initial empty one."""
        return self._current.sequence

    def is_deleted(self) -> bool:
        """See `File.is_deleted`."""
        return self._file.is_deleted()

    def write(self, state: HardState) -> None:
        """Write `state` to both slots, and return when it is durable.

        Raises:
            InvalidRequest: the node id in the vote does not fit in a slot.
            StorageError: the state may or may not be durable. The file must not be used again.
        """
        slot = HardStateSlot(self._current.sequence + 1, state)
        data = encode_slot(slot)
        for number in (0, 1):
            self._file.write_at(number * SLOT_BYTES, data)
            self._file.sync()
        self._current = slot

    def close(self) -> None:
        """Close the file."""
        self._file.close()


def encode_slot(slot: HardStateSlot) -> bytes:
    """Encode a slot, padded to its full length: a disk can overwrite an unreadable block only as a whole.

    Raises:
        InvalidRequest: the state does not fit in a slot.
    """
    payload = _encoder.encode(slot)
    if len(payload) > SLOT_BYTES - ENVELOPE_BYTES:
        raise InvalidRequest(
            f"the id of the node voted for is too long: the vote takes {len(payload)} bytes of {SLOT_BYTES}"
        )
    return wrap(HARD_STATE_MAGIC, HARD_STATE_VERSION, payload).ljust(SLOT_BYTES, b"\0")


def create_hard_state(disk: Disk) -> HardStateFile:
    """Durably create the file with term 0 and no vote, replacing one left by an interrupted creation."""
    if disk.exists(HARD_STATE_PATH):
        disk.unlink(HARD_STATE_PATH)
    file = disk.create(HARD_STATE_PATH)
    file.preallocate(FILE_BYTES)
    created = HardStateFile(file, HardStateSlot(0, HardState()))
    created.write(HardState())
    disk.sync_directory("")
    return created


def inspect_hard_state(disk: Disk) -> HardStateSlot | FileStatus:
    """Return the newest valid slot, `FileStatus.MISSING`, or `FileStatus.BAD` if no slot is valid. Writes nothing."""
    if not disk.exists(HARD_STATE_PATH):
        return FileStatus.MISSING
    file = disk.open(HARD_STATE_PATH)
    try:
        slots = [slot for slot in (_read_slot(file, 0), _read_slot(file, 1)) if isinstance(slot, HardStateSlot)]
    finally:
        file.close()
    return max(slots, key=lambda slot: slot.sequence, default=FileStatus.BAD)


def open_hard_state(disk: Disk) -> HardStateFile:
    """Open the existing file and rewrite the newest state to both slots.

    Raises:
        Corrupt: no slot is valid, or the slots hold different states under the same sequence number.
        StorageError: a newer release wrote the file, or the disk failed.
    """
    file = disk.open(HARD_STATE_PATH)
    try:
        return HardStateFile(file, _rewrite_slots(file))
    except BaseException:
        file.close()
        raise


def _rewrite_slots(file: File) -> HardStateSlot:
    """Write the newest state to both slots of `file` and return it."""
    first, second = _read_slot(file, 0), _read_slot(file, 1)
    newest, action = _choose(first, second)
    if newest is None or action is SlotsAction.CORRUPT:
        reasons = "; ".join(
            f"offset {number * SLOT_BYTES}: {slot if isinstance(slot, str) else f'sequence {slot.sequence}'}"
            for number, slot in enumerate((first, second))
        )
        raise Corrupt(f"{HARD_STATE_PATH}: the node's term and vote cannot be read ({reasons})", RECOVERY_ADVICE)
    # Use a new sequence number, so that the slots never hold different states under the same number. Overwrite the
    # newest valid slot last, so that one slot is valid at every moment.
    slot = HardStateSlot(newest.sequence + 1, newest.state)
    if file.size() < FILE_BYTES:
        file.preallocate(FILE_BYTES)
    for number in (1, 0) if first == newest else (0, 1):
        file.write_at(number * SLOT_BYTES, encode_slot(slot))
        file.sync()
    return slot


def _choose(first: HardStateSlot | str, second: HardStateSlot | str) -> tuple[HardStateSlot | None, SlotsAction]:
    valid = [slot for slot in (first, second) if isinstance(slot, HardStateSlot)]
    newest = max(valid, key=lambda slot: slot.sequence, default=None)
    contradict = len(valid) == 2 and valid[0].sequence == valid[1].sequence and valid[0].state != valid[1].state
    return newest, decide_slots(
        isinstance(first, HardStateSlot), isinstance(second, HardStateSlot), contradict=contradict
    )


def _read_slot(file: File, number: int) -> HardStateSlot | str:
    """Return the content of slot `number`, or a description of its defect."""
    try:
        payload = unwrap(
            HARD_STATE_MAGIC, HARD_STATE_VERSION, TolerantReader(file).read_at(number * SLOT_BYTES, SLOT_BYTES)
        )
        return _decoder.decode(payload)
    except (Damaged, ValueError, RecursionError) as error:
        return str(error)
    except UnknownVersion as error:
        raise StorageError(
            f"{HARD_STATE_PATH} at offset {number * SLOT_BYTES}: {error}. Start the version of raftkv that wrote it, "
            "or a newer one"
        ) from error
