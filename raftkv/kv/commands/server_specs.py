"""Table entries of the commands about a node or the cluster. The receiving node executes them (`router.frontend.commands`)."""

from collections.abc import Sequence
from typing import Final, Unpack

from msgspec import structs

from raftkv.kv.command import Command, ConnectionCommand, Spec, Subcommand, Trait, UserChange
from raftkv.kv.commands.declaration import NONDETERMINISTIC, Details, node_spec, subcommand
from raftkv.kv.commands.notifications import parse_config

_FLAGS: Final = "loading stale"
_FAST: Final = "loading stale fast"
_ADMIN: Final = "admin noscript loading stale"
_EXPORT: Final = "admin noscript no_multi"

_AT_ALL_NODES: Final = ("request_policy:all_nodes", "response_policy:all_succeeded")
_OF_ALL_NODES: Final = (*NONDETERMINISTIC, "request_policy:all_nodes", "response_policy:special")

_ACL: Final = (
    subcommand("CAT [<category>]", -2, "List the categories, or the commands in one", "noscript loading stale"),
    subcommand("DELUSER <name> [<name> ...]", -3, "Delete users and close their connections", _ADMIN),
    subcommand("DRYRUN <name> <command> [<argument> ...]", -4, "Check whether a user may run a command", _ADMIN),
    subcommand("GENPASS [<bits>]", -2, "Generate a random password", "noscript loading stale"),
    subcommand("GETUSER <name>", 3, "Describe a user", _ADMIN),
    subcommand("LIST", 2, "List the users and their permissions", _ADMIN),
    subcommand("LOG [<count> | RESET]", -2, "Return or clear this node's failed logins and denied requests", _ADMIN),
    subcommand("SETUSER <name> [<rule> ...]", -3, "Create or change a user", _ADMIN),
    subcommand("USERS", 2, "List the names of the users", _ADMIN),
    subcommand("WHOAMI", 2, "Return the user of this connection", "noscript loading stale"),
)

_BACKUP: Final = (
    subcommand("BEGIN [STALE] [GROUP]", -2, "Hold the current state for this connection, and describe it", _EXPORT),
    subcommand("NEXT", 2, "Return the next page of that state, or nil after the last", _EXPORT),
)

_HISTORY: Final = (
    subcommand("BEGIN <request> [STALE]", -3, "Start a query about the past, and return its id", _EXPORT),
    subcommand("NEXT <id> <number>", 4, "Return a page of that query", _EXPORT),
    subcommand("PURGE [STALE]", -2, "Delete this node's history", _EXPORT),
)

_SHARD: Final = (
    subcommand("CHECK", 2, "Return the error that ENABLE would, or nil", _EXPORT),
    subcommand("CLIENTS", 2, "List the connections that may not follow a redirect, in JSON", _EXPORT),
    subcommand("DISABLE", 2, "Undo ENABLE, before the first split", _EXPORT),
    subcommand("ENABLE", 2, "Make the cluster the first group of a sharded cluster", _EXPORT),
    subcommand("MEET <groups>", 3, "Store the present addresses of other groups", _EXPORT),
    subcommand("MOVE <group>", 3, "Make this standby delete its data and join another group", _EXPORT),
    subcommand("NODE", 2, "Return what a split needs to know about this node, in JSON", _EXPORT),
    subcommand("RESUME <map>", 3, "Let a suspended group serve again", _EXPORT),
    subcommand("RETIRE", 2, "Stop a new group that is waiting for its slots", _EXPORT),
    subcommand("SPLIT <first> <last> <pause-ms> <node> [<node> ...]", -6, "Pass slots to a new group", _EXPORT),
    subcommand("STATE", 2, "Return what this group has stored about the slots, in JSON", _EXPORT),
    subcommand("SUSPEND", 2, "Stop serving until RESUME", _EXPORT),
    subcommand("USAGE <database|COORDINATION> <cursor>", 4, "Return a page of keys and bytes by slot", _EXPORT),
)

_CLUSTER: Final = (
    subcommand("COUNTKEYSINSLOT <slot>", 3, "Count the keys in a slot (not supported)", "stale"),
    subcommand(
        "GETKEYSINSLOT <slot> <count>",
        4,
        "Return keys in a slot (not supported)",
        "stale",
        tips=NONDETERMINISTIC,
    ),
    subcommand("INFO", 2, "Describe the cluster", "stale", tips=NONDETERMINISTIC),
    subcommand("KEYSLOT <key>", 3, "Return the slot of a key", "stale"),
    subcommand("MYID", 2, "Return the id of this node", "stale"),
    subcommand("NODES", 2, "Describe the nodes, one per line", "stale", tips=NONDETERMINISTIC),
    subcommand("REPLICAS <node-id>", 3, "Describe the replicas of a node", "admin stale", tips=NONDETERMINISTIC),
    subcommand("SHARDS", 2, "Return the mapping of slots to nodes", "stale", tips=NONDETERMINISTIC),
    subcommand("SLAVES <node-id>", 3, "Describe the replicas of a node", "admin stale", tips=NONDETERMINISTIC),
    subcommand(
        "SLOTS",
        2,
        "Return the mapping of slots to nodes, in the older format",
        "stale",
        tips=NONDETERMINISTIC,
    ),
)

_COMMAND: Final = (
    subcommand("COUNT", 2, "Count the commands", _FLAGS),
    subcommand(
        "DOCS [<name> ...]", -2, "Return the documentation of commands", _FLAGS, tips=("nondeterministic_output_order",)
    ),
    subcommand("GETKEYS <command> [<argument> ...]", -4, "Return the keys in a command", _FLAGS),
    subcommand("GETKEYSANDFLAGS <command> [<argument> ...]", -4, "Return the keys in a command and their use", _FLAGS),
    subcommand("INFO [<name> ...]", -2, "Describe commands", _FLAGS, tips=("nondeterministic_output_order",)),
    subcommand(
        "LIST [FILTERBY <MODULE|ACLCAT|PATTERN> <value>]",
        -2,
        "List the names of commands",
        _FLAGS,
        tips=("nondeterministic_output_order",),
    ),
)

_CONFIG: Final = (
    subcommand("GET <pattern> [<pattern> ...]", -3, "Return parameters and their values", _ADMIN),
    subcommand("RESETSTAT", 2, "Reset the statistics that INFO reports", _ADMIN),
    subcommand("REWRITE", 2, "Rewrite the configuration file (not supported)", _ADMIN),
    subcommand(
        "SET <parameter> <value> [<parameter> <value> ...]",
        -4,
        "Set notify-keyspace-events or the ignored encoding thresholds; other parameters keep their values",
        _ADMIN,
        tips=_AT_ALL_NODES,
    ),
)

_LATENCY: Final = (
    subcommand(
        "HISTORY <event>", 3, "Return the latency history of an event (always empty)", _ADMIN, tips=_OF_ALL_NODES
    ),
    subcommand("LATEST", 2, "Return the latest latency events (always empty)", _ADMIN, tips=_OF_ALL_NODES),
    subcommand("RESET [<event> ...]", -2, "Reset the latency events", _ADMIN, tips=_AT_ALL_NODES),
)

_MODULE: Final = (
    subcommand("LIST", 2, "List the modules (always empty)", "admin noscript", tips=("nondeterministic_output_order",)),
)

_SLOWLOG: Final = (
    subcommand(
        "GET [<count>]",
        -2,
        "Return the newest entries of the slow log (default: 10; -1 for all)",
        "admin loading stale",
        tips=("request_policy:all_nodes", *NONDETERMINISTIC),
    ),
    subcommand(
        "LEN",
        2,
        "Return the length of the slow log",
        "admin loading stale",
        tips=("request_policy:all_nodes", "response_policy:agg_sum", *NONDETERMINISTIC),
    ),
    subcommand("RESET", 2, "Clear the slow log", "admin loading stale", tips=_AT_ALL_NODES),
)

_REPLICA: Final = "Refused, as in Redis Cluster."
_SAVES: Final = "Returns an error: every acknowledged write is already on disk, so there is nothing to save."


def _container(
    name: str, summary: str, inner: tuple[Subcommand, ...], group: str = "server", **details: Unpack[Details]
) -> Spec:
    details["subcommands"] = inner
    return node_spec(name, -2, summary, "", group, **details)


def _parse_acl(args: Sequence[bytes]) -> Command:
    kind = UserChange if args[1].lower() in (b"deluser", b"setuser") else ConnectionCommand
    return kind("acl", tuple(args[1:]))


SPECS: Final = (
    structs.replace(
        _container(
            "acl",
            "A container for access control commands",
            _ACL,
            since="6.0.0",
            differs="[Users](../operations/users.md) are replicated, so there is no SAVE or LOAD. SETUSER and DELUSER "
            "are refused inside a transaction. Command rules are listed in the order given, as in Redis 7.2.",
        ),
        parse=_parse_acl,
    ),
    node_spec(
        "bgrewriteaof",
        1,
        "Rewrite the append-only file",
        "admin noscript no_async_loading",
        "server",
        since="1.0.0",
        differs=_SAVES,
    ),
    node_spec(
        "bgsave",
        -1,
        "Save the state in the background",
        "admin noscript no_async_loading",
        "server",
        since="1.0.0",
        differs=_SAVES,
    ),
    _container(
        "cluster",
        "A container for cluster commands",
        _CLUSTER,
        "cluster",
        since="3.0.0",
        differs="Each group's leader is shown as the master of its slots, and its other nodes as replicas. A node that "
        "is cut off names the last leader, or none. Unless sharding is enabled, any node accepts "
        "any command. Keys are not stored by slot, so a slot's keys cannot be counted. Subcommands that "
        "change the cluster are not supported.",
    ),
    node_spec(
        "command",
        -1,
        "Get details about commands",
        "loading stale",
        "server",
        since="2.8.13",
        tips=("nondeterministic_output_order",),
        differs="DOCS returns the summary and group, but not the arguments. INFO omits the notes of key specifications, "
        "and uses arrays where Redis uses RESP3 sets.",
        subcommands=_COMMAND,
        categories="connection",
    ),
    structs.replace(
        _container(
            "config",
            "A container for configuration commands",
            _CONFIG,
            since="2.0.0",
            differs="GET returns only the parameters that apply to raftkv. SET changes `notify-keyspace-events` for the whole cluster, if it "
            "is the only parameter. It refuses other changes, because a node is "
            "configured at startup; the encoding thresholds for small collections are accepted and ignored.",
        ),
        parse=parse_config,
    ),
    node_spec(
        "debug",
        -2,
        "A container for debugging commands",
        "admin noscript loading stale",
        "server",
        since="1.0.0",
        differs="SLEEP delays only this connection. RELOAD, LOADAOF, SET-ACTIVE-EXPIRE and "
        "QUICKLIST-PACKED-THRESHOLD have no visible effect. No other subcommand is supported.",
    ),
    node_spec(
        "info",
        -1,
        "Get information and statistics about the node",
        "loading stale",
        "server",
        since="1.0.0",
        tips=(*NONDETERMINISTIC, "request_policy:all_shards", "response_policy:special"),
        differs="Reports this node's view. In `commandstats`, `usec` is the time that clients waited for the reply, "
        "at millisecond resolution, including time spent on other nodes and on earlier commands of the "
        "connection; a command in a transaction gets the time of its EXEC. The key count in `keyspace` is "
        "cached for at most 20 times as long as counting takes, plus a few milliseconds; a count that takes "
        "more than 0.1 s appears in the next reply.",
        categories="dangerous",
    ),
    node_spec(
        "lastsave",
        1,
        "Return the time of the last save",
        "loading stale fast",
        "server",
        since="1.0.0",
        tips=NONDETERMINISTIC,
        differs=_SAVES,
        categories="admin dangerous",
    ),
    _container(
        "latency", "A container for latency commands", _LATENCY, since="2.8.13", differs="Latency is not recorded."
    ),
    node_spec(
        "raftkv.status",
        -1,
        "Describe the cluster as this node sees it, in JSON",
        "loading stale",
        "server",
        tips=NONDETERMINISTIC,
        categories="dangerous",
    ),
    node_spec(
        "raftkv.ack",
        -1,
        "Set how many nodes must have a write before it is acknowledged",
        _FAST,
        "connection",
        traits=Trait.ALWAYS_ALLOWED,
    ),
    node_spec(
        "raftkv.index",
        1,
        "Return the log index that covers this connection's writes and reads",
        _FAST,
        "connection",
        traits=Trait.ALWAYS_ALLOWED,
    ),
    node_spec(
        "raftkv.read",
        -1,
        "Set the consistency level of this connection's reads",
        _FAST,
        "connection",
        traits=Trait.ALWAYS_ALLOWED,
    ),
    _container(
        "raftkv.backup", "A container for the commands that read a backup", _BACKUP, categories="admin dangerous"
    ),
    node_spec("raftkv.change", -4, "Change the members of the cluster", "admin noscript", "server"),
    _container(
        "raftkv.history", "A container for the commands that read the past", _HISTORY, categories="admin dangerous"
    ),
    _container("raftkv.shard", "A container for the commands that change groups", _SHARD, categories="admin dangerous"),
    node_spec(
        "raftkv.shards",
        1,
        "Return the groups and their slots, in JSON",
        "noscript loading stale",
        "connection",
        tips=NONDETERMINISTIC,
        traits=Trait.ALWAYS_ALLOWED,
    ),
    node_spec("raftkv.transfer", -1, "Transfer leadership to another node", "admin noscript", "server"),
    node_spec(
        "raftkv.waitbackup",
        2,
        "Wait until the continuous backup has every acknowledged write",
        "noscript no_multi",
        "server",
        categories="connection write",
    ),
    node_spec(
        "replicaof",
        3,
        "Make the node a replica of another",
        "admin noscript no_async_loading stale",
        "server",
        since="5.0.0",
        differs=_REPLICA,
    ),
    node_spec(
        "role",
        1,
        "Return the role of the node",
        "noscript loading stale fast",
        "server",
        since="2.8.12",
        categories="admin dangerous",
    ),
    node_spec(
        "save", 1, "Save the state", "admin noscript no_async_loading no_multi", "server", since="1.0.0", differs=_SAVES
    ),
    node_spec(
        "shutdown",
        -1,
        "Stop the node",
        "admin noscript loading stale no_multi allow_busy",
        "server",
        since="1.0.0",
        differs="Refused: stop a node by sending a signal to its process.",
    ),
    node_spec(
        "slaveof",
        3,
        "Make the node a replica of another",
        "admin noscript no_async_loading stale",
        "server",
        since="1.0.0",
        differs=_REPLICA,
    ),
    _container(
        "slowlog",
        "A container for slow log commands",
        _SLOWLOG,
        since="2.2.12",
        differs="Durations include replication, and are whole milliseconds. A transaction is recorded as its EXEC.",
    ),
    _container(
        "module",
        "A container for module commands",
        _MODULE,
        since="4.0.0",
        differs="Modules are not supported. LIST returns an empty list.",
    ),
    node_spec(
        "monitor",
        1,
        "Stream the requests that this node receives",
        _ADMIN,
        "server",
        since="1.0.0",
        differs="Requests are shown on arrival, truncated to 64 arguments of 1 KiB each.",
    ),
    node_spec(
        "time",
        1,
        "Return the cluster's wall clock",
        "loading stale fast",
        "server",
        since="2.6.0",
        tips=NONDETERMINISTIC,
    ),
)
