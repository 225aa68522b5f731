"""Explains why a cluster without files has stopped, and how to bring it back.

PySyncObj lets a restarted, empty node vote, which can lose acknowledged calls. Here such a node counts only after a
majority has readmitted it, so a cluster that has lost its majority does not recover by itself.
"""

from raftkv.objects.syncobj.member import ClusterStatus, MemberStatus


def lost_majority(view: ClusterStatus) -> str:
    """Return the explanation if too few voters still have the state to elect a leader, and otherwise ""."""
    voters = [node for node in view.nodes if node.votes]
    holders = [node for node in voters if node.committed and node.role != "not_admitted"]
    if view.leader is not None or not holders or 2 * len(holders) > len(voters):
        return ""
    unreachable = [node for node in voters if node.role == "unreachable"]
    empty = [node for node in voters if node not in holders and node not in unreachable]
    causes = [
        f"{what}: {_listed(nodes)}"
        for what, nodes in (("restarted empty", empty), ("unreachable", unreachable))
        if nodes
    ]
    may_return = 2 * (len(holders) + len(unreachable)) > len(voters)
    return (
        f"the cluster has lost its majority ({'; '.join(causes)}), and keeps no files. "
        + ("Unless the unreachable programs are still running, it" if may_return else "It")
        + f" cannot recover by itself. The state can still be read at {_listed(holders)}: save what you need, stop all "
        "nodes, and only then start them again, which forms an empty cluster. Set SyncObjConf(journalFile=...) on "
        "every node to survive this"
    )


def _listed(nodes: list[MemberStatus]) -> str:
    return ", ".join(node.peer or node.name for node in nodes)
