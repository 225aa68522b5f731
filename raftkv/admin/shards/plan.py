"""The plan of a split: what each side gets, and the harm that the split would do for good."""

from collections.abc import Iterator
from functools import partial
from typing import Final

from humanize import naturalsize
from msgspec import Struct

from raftkv.admin.cluster import Admin
from raftkv.admin.shards.groups import FoundGroup
from raftkv.admin.shards.steps import ask_node
from raftkv.admin.shards.usage import NEGLIGIBLE_BYTES, Usage
from raftkv.codec.split_facts import NodeHoldings, PlainConnection
from raftkv.codec.status import NodeReport, NodeStatus
from raftkv.errors import RaftkvError
from raftkv.support.slots import HOME_SLOT

size_text: Final = partial(naturalsize, binary=True)

HAZARDS: Final = {
    "data": "less than a tenth of the data would move",
    "space": "a new node lacks disk space",
    "backups": "a new node lacks the group's backup settings",
    "clients": "connections to database 0 may not follow redirects",
}
"""The harm that `raftkv shard add` stops at, by the name in its --ignore option."""
_LEAST_SHARE: Final = 0.1
_LISTED_CLIENTS: Final = 20


class Plan(Struct, frozen=True):
    """`parent` passes the slots `moved` to `nodes`. `usage` is that of the parent, or why it is not known."""

    parent: FoundGroup
    nodes: list[NodeStatus]
    kept: range
    moved: range
    usage: Usage | str

    @property
    def names(self) -> list[str]:
        """The names of the new group's nodes."""
        return [node.name for node in self.nodes]

    @property
    def staying(self) -> list[NodeStatus]:
        """The members that the parent keeps."""
        return [
            node for node in (self.parent.status.nodes if self.parent.status else ()) if node.name not in self.names
        ]


class Hazard(Struct, frozen=True):
    """A finding about a plan. `name` is a key of `HAZARDS`, or empty if the finding is only worth knowing."""

    name: str
    text: str


def hazards_of(plan: Plan, admin: Admin) -> list[Hazard]:
    """Examine the data, the new nodes and the parent's clients. What cannot be examined counts as harm."""
    return [*_data_hazards(plan), *_node_hazards(plan, admin), *_client_hazards(plan, admin)]


def _data_hazards(plan: Plan) -> Iterator[Hazard]:
    if isinstance(usage := plan.usage, str):
        yield Hazard("data", f"the data of group {plan.parent.name} was not measured: {usage}")
        return
    total, moved, fixed = usage.bytes_in(), usage.bytes_in(plan.moved), usage.bytes_in(range(HOME_SLOT, HOME_SLOT + 1))
    if total >= NEGLIGIBLE_BYTES and moved < _LEAST_SHARE * total:
        cause = (
            "Databases 1 to 15, files, tasks and the hash tag {raftkv} always stay at home"
            if 2 * fixed > total
            else "Keys with one hash tag stay together, and no key is divided"
        )
        yield Hazard("data", f"almost nothing would move: {size_text(moved)} of {size_text(total)}. {cause}")


def _node_hazards(plan: Plan, admin: Admin) -> Iterator[Hazard]:
    found: dict[str, tuple[NodeReport, NodeHoldings]] = {}
    voters = [node for node in plan.staying if node.counts]
    for node in (*voters, *plan.nodes):
        try:
            holdings = ask_node(admin, node.client, NodeHoldings, "NODE")
            if (report := admin.at(node.client).status().report) is not None:
                found[node.name] = report, holdings
        except RaftkvError as error:
            yield Hazard("backups", f"the settings and the disk of {node.name} were not examined: {error}")
    old = [found[node.name] for node in voters if node.name in found]
    needed = max((holdings.store_bytes for _, holdings in old), default=0)
    for node in plan.nodes:
        if node.name in found:
            if lack := lack_of_space(found[node.name][0], needed, is_full=node.disk_full):
                yield Hazard("space", f"{node.name} lacks space: {lack}")
            if lack := lack_of_backups(*found[node.name], old):
                yield Hazard("backups", f"{node.name} lacks the backup settings of group {plan.parent.name}: {lack}")


def lack_of_space(report: NodeReport, needed_bytes: int, *, is_full: bool) -> str:
    """Return why a node cannot take a state of `needed_bytes`, or the copy that compacting it writes; otherwise empty."""
    quota, free = report.settings.get("quota_bytes"), report.disk_free_bytes
    if is_full:
        return "its disk is full or at its quota"
    if quota is not None and quota < needed_bytes:
        return f"its quota_bytes is {size_text(quota)}, and the group's state has {size_text(needed_bytes)}"
    if free is not None and free < needed_bytes:
        return f"its disk has {size_text(free)} free, and needs room for a copy of the state, {size_text(needed_bytes)}"
    return ""


def lack_of_backups(report: NodeReport, holdings: NodeHoldings, voters: list[tuple[NodeReport, NodeHoldings]]) -> str:
    """Return how a node's backups would be worse than those of all `voters`; otherwise empty."""
    if not (scheduled := [(one, held) for one, held in voters if one.backup_interval_ms]):
        return ""
    if not report.backup_interval_ms:
        return "without backup_to, the keys that move would no longer be backed up"
    if holdings.backup_key not in {held.backup_key for _, held in scheduled}:
        return "its backup_key_file has another passphrase" if holdings.backup_key else "it has no backup_key_file"
    if report.backup_interval_ms > (longest := max(one.backup_interval_ms or 0 for one, _ in scheduled)):
        return f"its backup_every_ms is {report.backup_interval_ms}, not {longest}"
    if report.backup_log is None and all(one.backup_log for one, _ in scheduled):
        return "without backup_log_ms, the keys that move would no longer be backed up continuously"
    if (kept := report.settings.get("backup_keep", 0)) < (
        fewest := min(one.settings.get("backup_keep", 0) for one, _ in scheduled)
    ):
        return f"its backup_keep is {kept}, not {fewest}"
    return ""


def _client_hazards(plan: Plan, admin: Admin) -> Iterator[Hazard]:
    found: list[PlainConnection] = []
    for node in plan.parent.status.nodes if plan.parent.status else ():
        try:
            if node.role != "unreachable":
                found += ask_node(admin, node.client, list[PlainConnection], "CLIENTS")
        except RaftkvError as error:
            yield Hazard("clients", f"the clients of {node.name} are not known: {error}")
    if plain := [one for one in found if one.kind != "pooled"]:
        text = (
            "these connections use database 0 and have never asked for the slot map, so they would probably not follow "
            f"a redirect: {_listed(plain)}. Change them to a cluster client, a proxy or another database"
        )
        yield Hazard("clients", text)
    if pooled := [one for one in found if one.kind == "pooled"]:
        yield Hazard(
            "",
            "these connections count as part of a cluster client, because their library on their host has asked for "
            f"the slot map: {_listed(pooled)}",
        )


def _listed(connections: list[PlainConnection]) -> str:
    """List one connection of each host, name and library, and count the others."""
    alike: dict[tuple[str, str, str], list[str]] = {}
    for one in connections:
        library = one.library or ("raftkv" if one.kind == "raftkv" else "unknown library")
        alike.setdefault((one.address.rpartition(":")[0], one.name or "no name", library), []).append(one.address)
    shown = [
        f"{addresses[0]} ({name}, {library})" + (f" and {len(addresses) - 1:,} like it" if addresses[1:] else "")
        for (_, name, library), addresses in alike.items()
    ]
    rest = f"; and {len(shown) - _LISTED_CLIENTS:,} more clients" if len(shown) > _LISTED_CLIENTS else ""
    return "; ".join(shown[:_LISTED_CLIENTS]) + rest
