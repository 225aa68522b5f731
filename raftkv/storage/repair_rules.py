"""The rules of WAL recovery, as pure decision tables from facts to actions.

`raftkv.storage.wal.replay` gathers the facts and performs the actions; it makes no decisions. Each table is a total
function, and the tests enumerate every combination of facts.

The tables follow from six rules:

1. *One batch at a time.* A batch is written only after the previous batch's fsync has returned. Likewise, a segment is
   durable before the manifest lists it, and its content before the manifest records its end. So a bad batch with
   anything after it is corrupt, not torn, and recovery never truncates it. If the corrupt entries can be identified,
   the node fetches them from its peers and takes no part in Raft until it has them (`raftkv.node.repair.log_repair`).
   Otherwise it stops and reports what is lost and how to recover.
2. *The last batch is ambiguous.* It may be torn (its fsync never returned, so it was never acknowledged) or corrupt (it
   was acknowledged). It is treated as torn only on proof: one of its sectors still holds the zeroes of preallocation.
   This assumes that a zeroed sector was never written, as every preallocated log must in order to find its end. Without
   proof, the batch is dropped and the log tail is marked *uncertain*: the node may have acknowledged entries that it no
   longer has.
3. *A seal removes the ambiguity.* When the writer is idle or closing, it appends a seal after the last durable batch. A
   bad batch before a seal is corrupt by rule 1. A bad seal loses no data.
4. *Readable does not mean durable.* After a failed fsync, the page cache may show a batch that is not on the disk, and
   a later fsync will not report that. So a valid but unsealed last batch is copied to a new segment, and the old
   segment is ended before it. A seal is rewritten in place, and so is the last batch if the disk is full.
5. *Missing data gets no default.* A file that is missing from a node's data directory is lost, not new.
6. *Corruption of dead records is harmless.* Records that were compacted or overwritten are not needed, provided that
   all live records are intact and in place. A batch's own header and whatever follows the batch prove that it is in
   place.
"""

import enum

from msgspec import Struct

RECOVERY_ADVICE = (
    "To recover: do not delete or edit individual files. Either restore the whole data directory from a copy that "
    "was taken while the node was stopped and has missed no write since, or move the directory away. If the cluster "
    "has other nodes, start this one empty: it gets all data from them, and votes again once it has been replaced as "
    "a member. Otherwise restore a backup"
)
"""The `advice` of a `Corrupt` error that the node cannot repair."""

SOLE_NODE_ADVICE = (
    "To recover: do not delete or edit individual files. This directory has never known another member, so an empty "
    "node would start without the data. Move the directory away, and restore a backup with `raftkv backup restore`. "
    "Without a backup, put back a whole copy that was taken while the node was stopped: it lacks all later writes"
)
"""Replaces `RECOVERY_ADVICE` at the start of a node that has always been alone."""

MISSING_LOG_CAUSES = (
    "Files named *.log hold the node's data. They are usually lost to a rule in .gitignore, or to a clean-up job that "
    "takes them for text logs, so keep the data directory out of both"
)
"""Precedes the advice if a segment is missing."""


class FileStatus(enum.Enum):
    """The condition of a small file that is written whole."""

    MISSING = "missing"
    BAD = "bad"
    GOOD = "good"


class CopiesAction(enum.Enum):
    """The recovery action for the two copies of the identity file."""

    NONE = "there is no identity yet"
    USE = "use it"
    REPAIR = "use the valid copy and rewrite the other"
    CORRUPT = "stop"


def decide_copies(first: FileStatus, second: FileStatus, *, differ: bool) -> CopiesAction:
    """Decide on the two copies of an immutable file. `differ` means that both are valid but not equal.

    The first copy is durable before the second is written, and each is created atomically.
    """
    found = (first, second)
    if found == (FileStatus.MISSING, FileStatus.MISSING):
        return CopiesAction.NONE
    if FileStatus.GOOD not in found:
        return CopiesAction.CORRUPT
    if found != (FileStatus.GOOD, FileStatus.GOOD):
        return CopiesAction.REPAIR
    return CopiesAction.CORRUPT if differ else CopiesAction.USE


class SlotsAction(enum.Enum):
    """The recovery action for the two slots of the hard state."""

    REWRITE = "take the valid slot with the larger sequence number, and write it to both under a new number"
    CORRUPT = "stop"


def decide_slots(first_valid: bool, second_valid: bool, *, contradict: bool) -> SlotsAction:
    """Decide on the two slots of the hard state, which are written one after the other.

    `contradict` means that both are valid and hold different states under the same sequence number. Even identical
    slots are rewritten, because readable does not mean durable (rule 4).
    """
    if not first_valid and not second_valid:
        return SlotsAction.CORRUPT
    return SlotsAction.CORRUPT if contradict else SlotsAction.REWRITE


class DirectoryAction(enum.Enum):
    """The recovery action for a data directory."""

    CREATE = "create the log, removing the leftovers of an interrupted creation"
    OPEN_NEW = "open the log of a node that has no identity yet"
    OPEN = "open the log"
    IDENTITY_LOST = "stop: the log has been used and there is no identity"
    MANIFEST_LOST = "stop: there is an identity and no manifest"
    MANIFEST_BAD = "stop: the manifest is damaged"
    HARD_STATE_LOST = "stop: there is an identity or manifest and no hard state"
    HARD_STATE_BAD = "stop: no slot of the hard state is valid"


def decide_directory(*, identity: bool, manifest: FileStatus, hard_state: FileStatus, used: bool) -> DirectoryAction:
    """Decide whether to create, open or refuse a data directory.

    The files are created in this order, each durable before the next: hard state, first segment, manifest, identity.
    The node acknowledges nothing before the identity is durable.

    Args:
        identity: at least one copy of the identity file exists.
        used: the directory holds a term, a vote or any log data.
    """
    if not identity and used:
        return DirectoryAction.IDENTITY_LOST
    if not identity and manifest is FileStatus.MISSING:
        return DirectoryAction.CREATE
    if manifest is FileStatus.MISSING:
        return DirectoryAction.MANIFEST_LOST
    if manifest is FileStatus.BAD:
        return DirectoryAction.MANIFEST_BAD
    if hard_state is FileStatus.MISSING:
        return DirectoryAction.HARD_STATE_LOST
    if hard_state is FileStatus.BAD:
        return DirectoryAction.HARD_STATE_BAD
    return DirectoryAction.OPEN if identity else DirectoryAction.OPEN_NEW


class HeaderStatus(enum.Enum):
    """The condition of the header of a segment that the manifest lists."""

    VALID = "valid, and consistent with the manifest and the preceding segment"
    INVALID = "does not match its checksum"
    OTHER_VERSION = "valid, but of an unknown format version"
    MISMATCH = "valid, but of another segment, Raft group or log position"


class SegmentAction(enum.Enum):
    """The recovery action for a segment that the manifest lists."""

    READ = "read it"
    MISSING = "stop: the file is missing"
    SHORT = "stop: the file is shorter than what was written to it"
    INVALID = "stop: its header is damaged"
    OTHER_VERSION = "stop: a newer release wrote it"
    MISMATCH = "stop: it is not the file that the manifest lists"


def decide_segment(*, exists: bool, long_enough: bool, header: HeaderStatus) -> SegmentAction:
    """Decide on a listed segment. Its header and full length were durable before the manifest listed it."""
    if not exists:
        return SegmentAction.MISSING
    match header:
        case HeaderStatus.INVALID:
            return SegmentAction.INVALID if long_enough else SegmentAction.SHORT
        case HeaderStatus.OTHER_VERSION:
            return SegmentAction.OTHER_VERSION
        case HeaderStatus.MISMATCH:
            return SegmentAction.MISMATCH
        case HeaderStatus.VALID:
            return SegmentAction.READ if long_enough else SegmentAction.SHORT


class UnlistedFacts(Struct, frozen=True):
    """Facts about a segment file that the manifest does not list.

    Attributes:
        older: its id is lower than that of the newest listed segment.
        blank: it contains only zeroes after its header.
        copy: its header is valid and says that it starts with a batch copied from an older segment.
        beyond: it contains a batch after the first, or its header is invalid.
    """

    older: bool
    blank: bool
    copy: bool
    beyond: bool


class UnlistedAction(enum.Enum):
    """The recovery action for a segment file that the manifest does not list."""

    REMOVE = "remove it: it holds only copies or compacted entries"
    CORRUPT = "stop: the manifest is older than the file"


def decide_unlisted(facts: UnlistedFacts) -> UnlistedAction:
    """Decide on a segment file that the manifest does not list.

    An older file is left over from an interrupted compaction. A newer file was created but not yet listed. Since new
    batches go only into listed segments, it must be blank or hold just a copy of the last batch (rule 4); the original
    may have vanished if it was never durable. Anything else means that the manifest has reverted to an older version.
    """
    if facts.older or facts.blank:
        return UnlistedAction.REMOVE
    if facts.copy and not facts.beyond:
        return UnlistedAction.REMOVE
    return UnlistedAction.CORRUPT


class CorruptionFacts(Struct, frozen=True):
    """Facts about a batch whose header is valid and in sequence, but whose body is corrupt.

    Attributes:
        checksum_known: the batch's checksum is recorded right after it: in the next batch header, in its seal, or in
            the manifest if it is the last batch of a closed segment.
        identified: the index of every record in the batch is known.
        reset: one of the corrupt records is a `RESET` record, which peers cannot supply.
        live: one of the corrupt records is a live entry, neither compacted nor overwritten.
    """

    checksum_known: bool
    identified: bool
    reset: bool
    live: bool


class CorruptionAction(enum.Enum):
    """The recovery action for a batch with a corrupt body."""

    SKIP = "continue past it: no live entry is corrupt"
    REPAIR = "fetch the entries from peers, and rewrite the batch in place"
    CORRUPT = "stop the scan here and treat it as the end of the log"


def decide_corruption(facts: CorruptionFacts) -> CorruptionAction:
    """Decide whether replay can continue past a corrupt batch, and whether the batch needs repair.

    `live` is tested last because it is known only after the whole log has been read. Without the checksum, there is no
    proof that the batch was ever durable, and no way to verify a repaired batch against the original.
    """
    if not facts.checksum_known or not facts.identified or facts.reset:
        return CorruptionAction.CORRUPT
    return CorruptionAction.REPAIR if facts.live else CorruptionAction.SKIP


class Next(enum.Enum):
    """The content of the open segment where the next batch header would be, after the last valid batch or seal."""

    ZERO = "64 zero bytes, or the end of the segment"
    INVALID = "bytes that are not a batch header"
    BATCH = "the valid header of the next batch, with a bad body"
    FOREIGN = "a valid batch header with the wrong number or the wrong previous checksum"


class Beyond(enum.Enum):
    """The content after `Next`: from the end of the batch if its header is valid, else from the end of the header."""

    ZERO = "zeroes to the end of the segment"
    BYTES = "other bytes, but no valid header of a later batch"
    BATCH = "a later batch header or seal, or an unreadable block that may hide one"


class TailFacts(Struct, frozen=True):
    """Facts about the end of the open segment.

    Attributes:
        unwritten_sector: a sector of the bad batch holds zeroes although other data was written to it. If the batch
            header is zeroed or invalid: only zeroes follow from its start to the end of its sector.
        sealed: the last valid item is a seal, or the segment contains no batch.
        compacted_past_end: the log was compacted beyond the last valid entry, so later entries were once durable.
    """

    next: Next
    beyond: Beyond
    unwritten_sector: bool
    sealed: bool
    compacted_past_end: bool


class TailAction(enum.Enum):
    """The recovery action for the end of the open segment."""

    APPEND = "intact and sealed: rewrite the seal and append after it"
    REWRITE = "intact but unsealed: copy the last batch to a new segment, and end this one before it"
    DROP = "the rest was never acknowledged: end this segment before it, and start a new one"
    UNCERTAIN = "the rest may have been acknowledged: drop it likewise, and mark the log tail uncertain"
    CORRUPT = "stop: acknowledged data is corrupt"


def decide_tail(facts: TailFacts) -> TailAction:
    """Decide on the end of the log, by rules 1 to 4 of this module."""
    if facts.compacted_past_end or facts.next is Next.FOREIGN or facts.beyond is Beyond.BATCH:
        return TailAction.CORRUPT
    match facts.next, facts.beyond:
        case Next.ZERO, Beyond.ZERO:
            return TailAction.APPEND if facts.sealed else TailAction.REWRITE
        case Next.INVALID, Beyond.ZERO:
            # A complete batch would have left bytes after its header, so this was a seal or a torn batch.
            return TailAction.DROP
        case Next.BATCH, Beyond.BYTES:
            return TailAction.CORRUPT  # a later write was started, so this batch's fsync had returned
        case Next.INVALID, _:
            return TailAction.UNCERTAIN
        case _:
            return TailAction.DROP if facts.unwritten_sector else TailAction.UNCERTAIN
