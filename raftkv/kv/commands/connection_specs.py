"""Table entries of the commands about a connection. The node that holds the connection executes them
(`router.frontend.commands`)."""

from typing import Final

from raftkv.kv.command import Trait
from raftkv.kv.commands.declaration import NONDETERMINISTIC, node_spec, subcommand

_PUBSUB: Final = "pubsub noscript loading stale"
_PUBLISH: Final = "pubsub loading stale fast"
_PATTERN: Final = "patterns are limited to 4096 bytes"
_PUBLISH_NOTE: Final = "delivered on every node; the reply counts the subscribers of all reachable nodes"

_FLAGS: Final = "noscript loading stale"
_ADMIN: Final = "admin noscript loading stale"

_CLIENT: Final = (
    subcommand("CACHING <YES|NO>", 3, "Turn key tracking on or off for the next command", _FLAGS),
    subcommand("GETNAME", 2, "Return the name of this connection", _FLAGS),
    subcommand("GETREDIR", 2, "Return the client that receives tracking messages", _FLAGS),
    subcommand("ID", 2, "Return the ID of this connection", _FLAGS),
    subcommand("INFO", 2, "Describe this connection", _FLAGS, tips=NONDETERMINISTIC),
    subcommand(
        "KILL <ip:port> | [ID <id>] [TYPE <type>] [ADDR <ip:port>] ...", -3, "Disconnect clients of this node", _ADMIN
    ),
    subcommand(
        "LIST [TYPE <type> | ID <id> ...]", -2, "Describe the connections of this node", _ADMIN, tips=NONDETERMINISTIC
    ),
    subcommand("NO-EVICT <ON|OFF>", 3, "Protect this connection from eviction (clients are never evicted)", _ADMIN),
    subcommand("NO-TOUCH <ON|OFF>", 3, "Do not update access times of keys (they are never tracked)", _FLAGS),
    subcommand("REPLY <ON|OFF|SKIP>", 3, "Turn replies on or off", _FLAGS),
    subcommand("SETINFO <LIB-NAME|LIB-VER> <value>", 4, "Set the client library's name or version", _FLAGS),
    subcommand("SETNAME <name>", 3, "Set the name of this connection", _FLAGS),
    subcommand("TRACKING <ON|OFF> ...", -3, "Turn client-side caching on or off (ON needs emulate_redis)", _FLAGS),
    subcommand("TRACKINGINFO", 2, "Return the tracking state", _FLAGS),
    subcommand("UNBLOCK <client-id> [TIMEOUT|ERROR]", -3, "Unblock another client of this node", _ADMIN),
)

_PUBSUB_COMMANDS: Final = (
    subcommand("CHANNELS [<pattern>]", -2, "List the channels that have subscribers", "pubsub loading stale"),
    subcommand("NUMPAT", 2, "Count the subscribed patterns", "pubsub loading stale"),
    subcommand("NUMSUB [<channel> ...]", -2, "Count the subscribers of channels", "pubsub loading stale"),
    subcommand(
        "SHARDCHANNELS [<pattern>]", -2, "List the shard channels that have subscribers", "pubsub loading stale"
    ),
    subcommand("SHARDNUMSUB [<channel> ...]", -2, "Count the subscribers of shard channels", "pubsub loading stale"),
)

SPECS: Final = (
    node_spec(
        "auth",
        -2,
        "Authenticate the connection",
        "noscript loading stale fast no_auth allow_busy",
        since="1.0.0",
        traits=Trait.ALWAYS_ALLOWED,
    ),
    node_spec(
        "client",
        -2,
        "A container for client connection commands",
        "",
        since="2.4.0",
        differs="Covers only this node's connections. NO-TOUCH and SETINFO are as in Redis 7.2. PAUSE and UNPAUSE "
        "are not supported. KILL has MAXAGE, as in Redis 7.4. REPLY is refused inside a transaction. TRACKING ON needs "
        "[`emulate_redis`](redis.md#emulating-redis-74).",
        subcommands=_CLIENT,
    ),
    node_spec("echo", 2, "Echo the given string", "loading stale fast", since="1.0.0"),
    node_spec(
        "hello",
        -1,
        "Handshake with Redis",
        "noscript loading stale fast no_auth allow_busy",
        since="6.0.0",
        differs="The reply also has `cluster`, an id that never changes; `machine_version`; `group`; `embedded` on such a node; "
        "`family` if sharded.",
        traits=Trait.ALWAYS_ALLOWED,
    ),
    node_spec(
        "ping",
        -1,
        "Ping the node",
        "fast",
        since="1.0.0",
        tips=("request_policy:all_shards", "response_policy:all_succeeded"),
    ),
    node_spec(
        "psubscribe",
        -2,
        "Subscribe to channels that match patterns",
        _PUBSUB,
        "pubsub",
        since="2.0.0",
        differs=_PATTERN,
    ),
    node_spec("publish", 3, "Publish a message to a channel", _PUBLISH, "pubsub", since="2.0.0", differs=_PUBLISH_NOTE),
    node_spec(
        "pubsub",
        -2,
        "A container for pub/sub introspection commands",
        "",
        "pubsub",
        since="2.8.0",
        differs="reports the subscribers of all reachable nodes",
        subcommands=_PUBSUB_COMMANDS,
    ),
    node_spec("punsubscribe", -1, "Unsubscribe from patterns", _PUBSUB, "pubsub", since="2.0.0"),
    node_spec(
        "quit",
        -1,
        "Close the connection",
        "noscript loading stale fast no_auth allow_busy",
        since="1.0.0",
        traits=Trait.ALWAYS_ALLOWED,
    ),
    node_spec(
        "asking",
        1,
        "Do nothing, because slots move at once and no reply is ASK",
        "fast",
        "cluster",
        since="3.0.0",
        categories="connection",
    ),
    node_spec(
        "readonly",
        1,
        "Serve this connection's reads from the local, possibly stale state",
        "loading stale fast",
        "cluster",
        since="3.0.0",
        categories="connection",
    ),
    node_spec(
        "readwrite",
        1,
        "Return this connection to up-to-date reads",
        "loading stale fast",
        "cluster",
        since="3.0.0",
        categories="connection",
    ),
    node_spec(
        "reset",
        1,
        "Reset the connection",
        "noscript loading stale fast no_auth allow_busy",
        since="6.2.0",
        traits=Trait.ALWAYS_ALLOWED,
    ),
    node_spec("select", 2, "Change the selected database", "loading stale fast", since="1.0.0"),
    node_spec(
        "spublish",
        3,
        "Publish a message to a shard channel",
        _PUBLISH,
        "pubsub",
        since="7.0.0",
        keys=(1, 1, 1),
        differs=_PUBLISH_NOTE,
        key_flags="not_key",
    ),
    node_spec(
        "ssubscribe",
        -2,
        "Subscribe to shard channels",
        _PUBSUB,
        "pubsub",
        since="7.0.0",
        keys=(1, -1, 1),
        key_flags="not_key",
    ),
    node_spec("subscribe", -2, "Subscribe to channels", _PUBSUB, "pubsub", since="2.0.0"),
    node_spec(
        "sunsubscribe",
        -1,
        "Unsubscribe from shard channels",
        _PUBSUB,
        "pubsub",
        since="7.0.0",
        keys=(1, -1, 1),
        key_flags="not_key",
    ),
    node_spec("unsubscribe", -1, "Unsubscribe from channels", _PUBSUB, "pubsub", since="2.0.0"),
    node_spec(
        "wait",
        3,
        "Wait until this connection's writes have reached other nodes",
        "noscript",
        "generic",
        since="3.0.0",
        tips=("request_policy:all_shards", "response_policy:agg_min"),
        differs="Counts the other nodes known to have the connection's last acknowledged write on disk, which is "
        "always enough to form a majority with this node. The leader knows this locally; any other node asks "
        "the leader.",
        categories="connection",
    ),
)
