"""Takes a backup over a node's client port, with RAFTKV.BACKUP.

A backup comes from one node, because only that node holds the view of the state. If it fails, the backup starts again
from the beginning, at the next node.
"""

import time
from collections.abc import Callable, Iterator, Sequence
from typing import Final

import msgspec

from raftkv.backup.full.archive import Progress, check_unused, no_progress, write_backup
from raftkv.backup.full.manifest import Manifest, Source
from raftkv.backup.stores.location import Location
from raftkv.client.direct import DirectConnection, Unreachable
from raftkv.errors import BackupError, ReplyError, Unavailable
from raftkv.support import polling

MAX_TRANSFERS: Final = 5
"""How often a backup may begin, so that a node that keeps failing halfway does not keep it running forever."""

_PAUSE_S: Final = 0.2
_TEMPORARY: Final = ("CLUSTERDOWN", "OVERLOADED")


def download(
    addresses: Sequence[str],
    connect: Callable[[str], DirectConnection],
    location: Location,
    passphrase: bytes | None = None,
    *,
    timeout_s: float,
    allow_stale: bool = False,
    progress: Progress = no_progress,
    place: Callable[[Source], Location] | None = None,
) -> Manifest:
    """Write a backup of the first node in `addresses` that can provide one.

    Args:
        addresses: the client addresses of the nodes.
        connect: opens an authenticated connection.
        location: an empty directory.
        passphrase: encrypts the backup.
        timeout_s: how long to wait for a node that can serve, for example during an election.
        allow_stale: accept the node's state without asking the leader whether it is current.
        progress: called after each page.
        place: chooses the directory within `location`, for the groups of a sharded cluster.

    Raises:
        Unavailable: no node could provide a backup.
        ReplyError: a node refused, for example because the user lacks the permission.
        BackupError: `location` is in use, or cannot be written.
    """
    if place is None:
        check_unused(location)

    def write(source: Source, pages: Iterator[bytes]) -> Manifest:
        return write_backup(place(source) if place else location, source, pages, passphrase, progress=progress)

    return read_state(addresses, connect, write, timeout_s=timeout_s, allow_stale=allow_stale)


def read_state[Result](
    addresses: Sequence[str],
    connect: Callable[[str], DirectConnection],
    consume: Callable[[Source, Iterator[bytes]], Result],
    *,
    timeout_s: float,
    allow_stale: bool,
    what: str = "backup",
) -> Result:
    """Return what `consume` makes of a node's pages. It is called again for each node that is tried.

    `what` names the result in errors. The other arguments and the errors are those of `download`.
    """
    end_s, transfers = time.monotonic() + timeout_s, 0
    while True:
        reasons = []
        worth_waiting = no_quorum = False
        for address in addresses:
            source = None
            try:
                with connect(address) as connection:
                    source = _begin(connection, allow_stale)
                    return consume(source, _pages(connection))
            except Unreachable as error:
                reasons.append(str(error))
            except ReplyError as error:
                if error.code in _TEMPORARY:
                    reasons.append(f"{address}: {error}")
                    worth_waiting = True
                    no_quorum = no_quorum or error.code == "CLUSTERDOWN"
                else:
                    raise
            if source is not None:
                end_s, transfers, worth_waiting = time.monotonic() + timeout_s, transfers + 1, True
        if not worth_waiting or transfers >= MAX_TRANSFERS or time.monotonic() >= end_s:
            hint = ""
            if no_quorum and not allow_stale:
                hint = "; without a quorum, --allow-stale copies whatever a node has"
            raise Unavailable(f"no {what} was made ({'; '.join(reasons)}){hint}")
        polling.sleep(_PAUSE_S)


def _begin(connection: DirectConnection, allow_stale: bool) -> Source:
    answer = connection.call("RAFTKV.BACKUP", "BEGIN", *(["STALE"] if allow_stale else []), "GROUP")
    try:
        return msgspec.json.decode(answer if isinstance(answer, bytes) else b"", type=Source)
    except (ValueError, RecursionError) as error:
        raise BackupError(f"{connection.address} did not describe its state: {error}") from error


def _pages(connection: DirectConnection) -> Iterator[bytes]:
    while (page := connection.call("RAFTKV.BACKUP", "NEXT")) is not None:
        if not isinstance(page, bytes):
            raise BackupError(f"{connection.address} did not send a page of rows")
        yield page
