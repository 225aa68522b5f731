"""The table entry of SENTINEL, which every node answers by itself (`router.frontend.commands.sentinel`)."""

from typing import Final

from raftkv.kv.commands.declaration import node_spec, subcommand

_FLAGS: Final = "noscript loading stale"

SPECS: Final = (
    node_spec(
        "sentinel",
        -2,
        "A container for Sentinel commands",
        "",
        "server",
        since="2.8.4",
        differs="Every node answers, for one master that is named as the cluster. The subcommands that configure a "
        "Sentinel are not supported, nor is SENTINEL inside a transaction.",
        subcommands=(
            subcommand("CKQUORUM <name>", 3, "Check that this node can reach a leader", _FLAGS),
            subcommand("FAILOVER <name>", 3, "Transfer the leadership to another node", f"admin {_FLAGS}"),
            subcommand("GET-MASTER-ADDR-BY-NAME <name>", 3, "Return the leader's host and port", _FLAGS),
            subcommand("MASTER <name>", 3, "Describe the leader", _FLAGS),
            subcommand("MASTERS", 2, "Describe the leader, as a list of one", _FLAGS),
            subcommand("MYID", 2, "Return the ID of this node", _FLAGS),
            subcommand("REPLICAS <name>", 3, "Describe the nodes other than the leader", _FLAGS),
            subcommand("SENTINELS <name>", 3, "Describe the nodes other than this one", _FLAGS),
            subcommand("SLAVES <name>", 3, "The old name of REPLICAS", _FLAGS),
        ),
        categories="slow",
    ),
)
