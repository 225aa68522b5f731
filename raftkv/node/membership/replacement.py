"""Explains why a member cannot be replaced. The leader and the CLI give the same reason."""

from raftkv.codec.status import NodeStatus


def no_replacement(node: NodeStatus) -> str:
    """Return the error for a request to replace `node`, if no other node of its name has answered the leader."""
    subject = f"no replacement for {node.name}"
    if node.role == "unreachable":
        return (
            f"{subject} is connected: if its data is lost for good, start it with an empty data directory and --join, "
            "then replace it"
        )
    if node.role == "not_admitted":
        return f"{subject} has answered the leader yet; retry in a moment"
    return f"{subject} is needed: it runs with its data, so it has either been replaced already or lost nothing"
