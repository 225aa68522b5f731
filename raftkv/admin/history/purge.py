"""Erases deleted data from a cluster: first what its state keeps of past values, and then every node's history."""

import time
from typing import Any, Final, cast

import msgspec
from msgspec import Struct

from raftkv.admin.cluster import Admin
from raftkv.admin.completion import POLL_S
from raftkv.admin.effects import note_change
from raftkv.admin.shards.groups import at_group, find_groups
from raftkv.backup.history.protocol import COMMAND
from raftkv.codec.status import ClusterStatus
from raftkv.errors import InvalidRequest, RaftkvError, Unavailable, Uncertain
from raftkv.fs.purge import await_deleted_content
from raftkv.kv.rows.databases import DATABASES
from raftkv.objects.machine.purge import purge_machines
from raftkv.support.polling import poll

PURGE_TIMEOUT_S: Final = 600.0
GRACE_S: Final = 1.0
"""How long watches and retries have to read the changes and replies that are about to be dropped."""
_COMPACT: Final = "RAFTKV.COMPACT"
_DROP_REPLIES: Final = "RAFTKV.DROPREPLIES"


class Purge(Struct):
    """The nodes that were `purged`, why the others `failed`, and which past values are `left` in the state.

    The members in `replaced` are dispensable, so they are no failure. But their disks, if any remain, were not reached.
    """

    purged: list[str] = []
    failed: dict[str, str] = {}
    left: list[str] = []
    replaced: list[str] = []


def purge_history(admin: Admin, status: ClusterStatus) -> Purge:
    """Purge the cluster of `status`, with all its groups."""
    groups = find_groups(admin, status)
    result = Purge(failed={group.name: group.problem for group in groups if group.status is None})
    note_change()
    result.left += _await_files(admin) + _purge_machines(admin)
    parts = [(f"{group.name}/", at_group(admin, group), group.status) for group in groups if group.status]
    for prefix, members, found in parts if groups else [("", admin, status)]:
        left = [_compact_changes(members), _drop_replies(members)]
        for node in found.nodes:
            if found.is_dispensable(node):
                result.replaced.append(prefix + node.name)
                continue
            try:
                if node.client is None:
                    raise InvalidRequest("it is unreachable")
                _purge(admin.at(node.client))
                result.purged.append(prefix + node.name)
            except RaftkvError as error:
                result.failed[prefix + node.name] = str(error)
        result.left += (each for each in dict.fromkeys(left) if each and each not in result.left)
    return result


def _await_files(admin: Admin) -> list[str]:
    """Wait for the content of deleted files to expire, and describe what is left."""
    left = []
    for database in range(DATABASES):
        try:
            with admin.client(db=database) as client:
                if await_deleted_content(client):
                    left.append(
                        f"the content of deleted files in database {database}: a program still has them open, or an "
                        "import has not finished; purge again afterwards"
                    )
        except RaftkvError as error:
            return [*left, f"the content of any deleted files: {error}"]
    return left


def _purge_machines(admin: Admin) -> list[str]:
    """Erase the past calls of machines, and describe those that are left."""
    left = []
    for database in range(DATABASES):
        place = f" in database {database}" if database else ""
        try:
            with admin.client(db=database) as client:
                left += [f"the machine {name}{place}: {why}" for name, why in purge_machines(client).items()]
        except RaftkvError as error:
            return [*left, f"the past calls of any machines: {error}"]
    return left


def _compact_changes(group: Admin) -> str:
    """Drop the changes that `group` keeps for watches, and describe a failure."""
    try:
        revision, change, _ = cast("Any", group.ask(_COMPACT, "0", "0", ""))
        if revision > 1 or change:
            time.sleep(GRACE_S)
            after: bytes | None = b""
            while after is not None:
                *_, after = cast("Any", group.ask(_COMPACT, str(revision), str(change), after))
    except RaftkvError as error:
        return f"any past values of the registry and of watched dicts: {error}"
    return ""


def _drop_replies(group: Admin) -> str:
    """Drop the replies that `group` keeps for retries, and describe a failure."""
    try:
        before_ms = group.ask(_DROP_REPLIES, "0")
        time.sleep(GRACE_S)
        group.ask(_DROP_REPLIES, str(before_ms))
    except RaftkvError as error:
        return f"any popped values among the replies that are kept for retries: {error}"
    return ""


def _purge(node: Admin) -> None:
    """Purge one node, and wait until that has succeeded."""
    node.ask(COMMAND.decode(), "PURGE")

    def is_done() -> bool:
        report = msgspec.json.decode(cast("bytes", node.ask("RAFTKV.STATUS")), type=ClusterStatus).report
        if report is None or report.history is None or report.history.purging:
            return False
        if report.history.purged_index == 0:
            raise Unavailable(f"{report.history.purge_problem or 'it has restarted meanwhile'}; purge again")
        return True

    if not poll(is_done, PURGE_TIMEOUT_S, POLL_S):
        raise Uncertain(f"timed out after {PURGE_TIMEOUT_S:g} s waiting for the purge to end")
