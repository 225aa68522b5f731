"""Builds an empty replacement for a group that is lost with all its backups.

Slots never return to a parent. So the group is restored as usual, from a backup that is made up here: it has the map, the
users and the scripts of a surviving group, and no data.
"""

import secrets
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Final

import msgspec
from msgspec.structs import replace

from raftkv.admin.cluster import Admin
from raftkv.admin.shards.groups import FoundGroup, at_group
from raftkv.admin.shards.steps import STEP_TIMEOUT_S, state_of
from raftkv.backup.full.archive import Backup, write_backup
from raftkv.backup.full.download import read_state
from raftkv.backup.full.manifest import Source
from raftkv.backup.full.pages import decode_page
from raftkv.backup.full.unpack import Target, restore
from raftkv.backup.stores.location import locate
from raftkv.kv.acl.users import SUMMARY, USERS
from raftkv.kv.cluster_settings import SETTINGS_ROW
from raftkv.kv.notifications.flags import FLAGS_ROW
from raftkv.kv.rows.encoding import OFFSETS_ROW, ORDERED, STATE_ROW, UNIQUE_ID_ROW
from raftkv.kv.shards.state import SHARDS_ROW, ShardState, encode_state
from raftkv.kv.unique_id import UNIQUE_ID_BYTES
from raftkv.server.startup.data_directory import WAL_SETTINGS
from raftkv.support.slots import HOME

_KEPT_ROWS: Final = (STATE_ROW, OFFSETS_ROW, FLAGS_ROW, SETTINGS_ROW)
_KEPT_PREFIXES: Final = (USERS.prefix, SUMMARY.prefix, ORDERED + b"Y")
"""The users, their summary, the scripts and the libraries."""


def recreate_group(name: str, survivor: FoundGroup, admin: Admin, target: Target) -> None:
    """Fill the data directory of `target` with an empty, suspended group `name`. Raises `RaftkvError`."""
    known = state_of(at_group(admin, survivor))
    source, rows = read_state(
        survivor.addresses,
        lambda address: admin.open_connection(address, timeout_s=STEP_TIMEOUT_S),
        _shared_rows,
        timeout_s=STEP_TIMEOUT_S,
        allow_stale=False,
    )
    others = sorted((one for one in (*known.state.groups, known.record) if one.name != name), key=lambda one: one.name)
    state = ShardState(known.state.family, name, splits=known.state.splits, groups=tuple(others))
    unique_id = (name == HOME and state.family) or secrets.token_bytes(UNIQUE_ID_BYTES)
    rows |= {SHARDS_ROW: encode_state(state) or b"", UNIQUE_ID_ROW: unique_id}
    # The group gets a new cluster id, so that it is never taken for a copy of the survivor.
    source = replace(source, first_cluster_id=secrets.token_hex(16), unique_id=unique_id.hex(), incarnations=())
    page = msgspec.msgpack.encode([part for row in sorted(rows.items()) for part in row])
    with tempfile.TemporaryDirectory() as directory:
        location = locate(str(Path(directory, "empty")), what="the temporary directory")
        write_backup(location, source, [page])
        restore(Backup(location, None), replace(target, keeps_location=True), WAL_SETTINGS)


def _shared_rows(source: Source, pages: Iterator[bytes]) -> tuple[Source, dict[bytes, bytes]]:
    rows = (row for page in pages for row in decode_page(page).items())
    return source, {name: value for name, value in rows if name in _KEPT_ROWS or name.startswith(_KEPT_PREFIXES)}
