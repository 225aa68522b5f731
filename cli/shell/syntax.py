"""The syntax of each command, for the shell's help. That of a subcommand is in the command table.

Upper-case words are literal. ``[a]`` is optional, ``<a | b>`` is a choice, and ``...`` repeats what stands before it.
"""

from typing import Final

_EXPIRY: Final = "EX seconds | PX milliseconds | EXAT unix-seconds | PXAT unix-milliseconds"
_COMPARISON: Final = "IFEQ value | IFNE value | IFDEQ digest | IFDNE digest"
_IF_EXPIRY: Final = "[NX | XX | GT | LT]"
_FIELDS: Final = "FIELDS numfields field [field ...]"
_KEYS: Final = "numkeys key [key ...]"
_SCAN: Final = "cursor [MATCH pattern] [COUNT count]"
_SORT: Final = "key [BY pattern] [LIMIT offset count] [GET pattern ...] [ASC | DESC] [ALPHA]"
_WEIGHTS: Final = "[WEIGHTS weight [weight ...]] [AGGREGATE <SUM | MIN | MAX>]"
_RANGE: Final = "start stop [BYSCORE | BYLEX] [REV] [LIMIT offset count]"
_UNIT: Final = "<M | KM | FT | MI>"
_ORDER: Final = "[COUNT count [ANY]] [ASC | DESC]"
_DETAILS: Final = "[WITHCOORD] [WITHDIST] [WITHHASH]"
_AREA: Final = (
    f"<FROMMEMBER member | FROMLONLAT longitude latitude> <BYRADIUS radius {_UNIT} | BYBOX width height {_UNIT}>"
)
_TRIM: Final = "<MAXLEN | MINID> [= | ~] threshold [LIMIT count]"
_STREAMS: Final = "STREAMS key [key ...] id [id ...]"
_CALL: Final = "numkeys [key ...] [arg ...]"
_REGISTRY_RANGE: Final = "key [PREFIX | END end]"
_TRANSACTION: Final = "numwatches [key revision ...] [argc command [arg ...] ...]"
_QUEUES: Final = "numqueues queue [queue ...] name [name ...]"

_LINES: Final = f"""
APPEND key value
DECR key
DECRBY key decrement
DELEX key [{_COMPARISON}]
DIGEST key
GET key
GETDEL key
GETEX key [{_EXPIRY} | PERSIST]
GETRANGE key start end
GETSET key value
INCR key
INCRBY key increment
INCRBYFLOAT key increment
LCS key1 key2 [LEN] [IDX] [MINMATCHLEN length] [WITHMATCHLEN]
MGET key [key ...]
MSET key value [key value ...]
MSETEX numkeys key value [key value ...] [NX | XX] [{_EXPIRY} | KEEPTTL]
MSETNX key value [key value ...]
PSETEX key milliseconds value
SET key value [NX | XX | {_COMPARISON}] [GET] [{_EXPIRY} | KEEPTTL]
SETEX key seconds value
SETNX key value
SETRANGE key offset value
STRLEN key
SUBSTR key start end

COPY source destination [DB database] [REPLACE]
DEL key [key ...]
DUMP key
EXISTS key [key ...]
EXPIRE key seconds {_IF_EXPIRY}
EXPIREAT key unix-seconds {_IF_EXPIRY}
EXPIRETIME key
KEYS pattern
MOVE key database
PERSIST key
PEXPIRE key milliseconds {_IF_EXPIRY}
PEXPIREAT key unix-milliseconds {_IF_EXPIRY}
PEXPIRETIME key
PTTL key
RANDOMKEY
RENAME key newkey
RENAMENX key newkey
RESTORE key milliseconds payload [REPLACE] [ABSTTL] [IDLETIME seconds | FREQ frequency]
SCAN {_SCAN} [TYPE type]
SORT {_SORT} [STORE destination]
SORT_RO {_SORT}
TOUCH key [key ...]
TTL key
TYPE key
UNLINK key [key ...]
WAIT numreplicas milliseconds

HDEL key field [field ...]
HEXISTS key field
HEXPIRE key seconds {_IF_EXPIRY} {_FIELDS}
HEXPIREAT key unix-seconds {_IF_EXPIRY} {_FIELDS}
HEXPIRETIME key {_FIELDS}
HGET key field
HGETALL key
HGETDEL key {_FIELDS}
HGETEX key [{_EXPIRY} | PERSIST] {_FIELDS}
HINCRBY key field increment
HINCRBYFLOAT key field increment
HKEYS key
HLEN key
HMGET key field [field ...]
HMSET key field value [field value ...]
HPERSIST key {_FIELDS}
HPEXPIRE key milliseconds {_IF_EXPIRY} {_FIELDS}
HPEXPIREAT key unix-milliseconds {_IF_EXPIRY} {_FIELDS}
HPEXPIRETIME key {_FIELDS}
HPTTL key {_FIELDS}
HRANDFIELD key [count [WITHVALUES]]
HSCAN key {_SCAN} [NOVALUES]
HSET key field value [field value ...]
HSETEX key [FNX | FXX] [{_EXPIRY} | KEEPTTL] FIELDS numfields field value [field value ...]
HSETNX key field value
HSTRLEN key field
HTTL key {_FIELDS}
HVALS key

BLMOVE source destination <LEFT | RIGHT> <LEFT | RIGHT> seconds
BLMPOP seconds {_KEYS} <LEFT | RIGHT> [COUNT count]
BLPOP key [key ...] seconds
BRPOP key [key ...] seconds
BRPOPLPUSH source destination seconds
LINDEX key index
LINSERT key <BEFORE | AFTER> pivot element
LLEN key
LMOVE source destination <LEFT | RIGHT> <LEFT | RIGHT>
LMPOP {_KEYS} <LEFT | RIGHT> [COUNT count]
LPOP key [count]
LPOS key element [RANK rank] [COUNT count] [MAXLEN length]
LPUSH key element [element ...]
LPUSHX key element [element ...]
LRANGE key start stop
LREM key count element
LSET key index element
LTRIM key start stop
RPOP key [count]
RPOPLPUSH source destination
RPUSH key element [element ...]
RPUSHX key element [element ...]

SADD key member [member ...]
SCARD key
SDIFF key [key ...]
SDIFFSTORE destination key [key ...]
SINTER key [key ...]
SINTERCARD {_KEYS} [LIMIT limit]
SINTERSTORE destination key [key ...]
SISMEMBER key member
SMEMBERS key
SMISMEMBER key member [member ...]
SMOVE source destination member
SPOP key [count]
SRANDMEMBER key [count]
SREM key member [member ...]
SSCAN key {_SCAN}
SUNION key [key ...]
SUNIONSTORE destination key [key ...]

BZMPOP seconds {_KEYS} <MIN | MAX> [COUNT count]
BZPOPMAX key [key ...] seconds
BZPOPMIN key [key ...] seconds
ZADD key [NX | XX] [GT | LT] [CH] [INCR] score member [score member ...]
ZCARD key
ZCOUNT key min max
ZDIFF {_KEYS} [WITHSCORES]
ZDIFFSTORE destination {_KEYS}
ZINCRBY key increment member
ZINTER {_KEYS} {_WEIGHTS} [WITHSCORES]
ZINTERCARD {_KEYS} [LIMIT limit]
ZINTERSTORE destination {_KEYS} {_WEIGHTS}
ZLEXCOUNT key min max
ZMPOP {_KEYS} <MIN | MAX> [COUNT count]
ZMSCORE key member [member ...]
ZPOPMAX key [count]
ZPOPMIN key [count]
ZRANDMEMBER key [count [WITHSCORES]]
ZRANGE key {_RANGE} [WITHSCORES]
ZRANGEBYLEX key min max [LIMIT offset count]
ZRANGEBYSCORE key min max [WITHSCORES] [LIMIT offset count]
ZRANGESTORE destination source {_RANGE}
ZRANK key member [WITHSCORE]
ZREM key member [member ...]
ZREMRANGEBYLEX key min max
ZREMRANGEBYRANK key start stop
ZREMRANGEBYSCORE key min max
ZREVRANGE key start stop [WITHSCORES]
ZREVRANGEBYLEX key max min [LIMIT offset count]
ZREVRANGEBYSCORE key max min [WITHSCORES] [LIMIT offset count]
ZREVRANK key member [WITHSCORE]
ZSCAN key {_SCAN}
ZSCORE key member
ZUNION {_KEYS} {_WEIGHTS} [WITHSCORES]
ZUNIONSTORE destination {_KEYS} {_WEIGHTS}

GEOADD key [NX | XX] [CH] longitude latitude member [longitude latitude member ...]
GEODIST key member1 member2 [M | KM | FT | MI]
GEOHASH key [member ...]
GEOPOS key [member ...]
GEORADIUS key longitude latitude radius {_UNIT} {_DETAILS} {_ORDER} [STORE key | STOREDIST key]
GEORADIUS_RO key longitude latitude radius {_UNIT} {_DETAILS} {_ORDER}
GEORADIUSBYMEMBER key member radius {_UNIT} {_DETAILS} {_ORDER} [STORE key | STOREDIST key]
GEORADIUSBYMEMBER_RO key member radius {_UNIT} {_DETAILS} {_ORDER}
GEOSEARCH key {_AREA} {_ORDER} {_DETAILS}
GEOSEARCHSTORE destination source {_AREA} {_ORDER} [STOREDIST]

XACK key group id [id ...]
XADD key [NOMKSTREAM] [{_TRIM}] <* | id> field value [field value ...]
XAUTOCLAIM key group consumer min-idle-ms start [COUNT count] [JUSTID]
XCLAIM key group consumer min-idle-ms id [id ...] [IDLE milliseconds] [TIME unix-milliseconds] [RETRYCOUNT count] \
[FORCE] [JUSTID] [LASTID id]
XDEL key id [id ...]
XLEN key
XPENDING key group [[IDLE min-idle-ms] start end count [consumer]]
XRANGE key start end [COUNT count]
XREAD [COUNT count] [BLOCK milliseconds] {_STREAMS}
XREADGROUP GROUP group consumer [COUNT count] [BLOCK milliseconds] [NOACK] {_STREAMS}
XREVRANGE key end start [COUNT count]
XSETID key id [ENTRIESADDED count] [MAXDELETEDID id]
XTRIM key {_TRIM}

BITCOUNT key [start end [BYTE | BIT]]
BITFIELD key [<GET type offset | SET type offset value | INCRBY type offset increment | OVERFLOW <WRAP | SAT | FAIL>> ...]
BITFIELD_RO key [GET type offset ...]
BITOP <AND | OR | XOR | NOT> destination key [key ...]
BITPOS key bit [start [end [BYTE | BIT]]]
GETBIT key offset
SETBIT key offset bit

PFADD key [element ...]
PFCOUNT key [key ...]
PFMERGE destination [source ...]

DISCARD
EXEC
MULTI
UNWATCH
WATCH key [key ...]

PSUBSCRIBE pattern [pattern ...]
PUBLISH channel message
PUNSUBSCRIBE [pattern ...]
SPUBLISH channel message
SSUBSCRIBE channel [channel ...]
SUBSCRIBE channel [channel ...]
SUNSUBSCRIBE [channel ...]
UNSUBSCRIBE [channel ...]

EVAL script {_CALL}
EVAL_RO script {_CALL}
EVALSHA sha1 {_CALL}
EVALSHA_RO sha1 {_CALL}
FCALL function {_CALL}
FCALL_RO function {_CALL}

AUTH [user] password
ECHO message
HELLO [protocol [AUTH user password] [SETNAME name]]
PING [message]
QUIT
RESET
SELECT database

BGREWRITEAOF
BGSAVE [SCHEDULE]
DBSIZE
DEBUG subcommand [arg ...]
FLUSHALL [ASYNC | SYNC]
FLUSHDB [ASYNC | SYNC]
INFO [section ...]
LASTSAVE
MONITOR
REPLICAOF <host port | NO ONE>
ROLE
SAVE
SHUTDOWN [NOSAVE | SAVE] [NOW] [FORCE] [ABORT]
SLAVEOF <host port | NO ONE>
SWAPDB database1 database2
TIME

ASKING
READONLY
READWRITE

RAFTKV.ACK [quorum | leader | all [milliseconds]]
RAFTKV.READ [linearizable | lease | bounded milliseconds | session index | local]
RAFTKV.INDEX
RAFTKV.WAITBACKUP milliseconds
RAFTKV.SESSION id
RAFTKV.ONCE id sequence floor command [arg ...]
RAFTKV.REVISIONS key [key ...]
RAFTKV.EXEC {_TRANSACTION}
RAFTKV.IMPORT {_TRANSACTION}
RAFTKV.COMPACT revision change after
RAFTKV.DROPREPLIES time
RAFTKV.EXPECT key fingerprint command [arg ...]
RAFTKV.HCAS key field value [IFEQ old | IFSHA256 digest] [KEEPTTL | PX milliseconds]
RAFTKV.HTRACK key [PX milliseconds]
RAFTKV.HWATCH key cursor <timeout_ms | NAMES>
RAFTKV.LEASE.GRANT ttl_ms
RAFTKV.LEASE.RENEW id [id ...]
RAFTKV.LEASE.REVOKE id
RAFTKV.LEASE.TTL id
RAFTKV.REGISTRY.PUT key value [LEASE id]
RAFTKV.REGISTRY.DELETE {_REGISTRY_RANGE}
RAFTKV.REGISTRY.RANGE {_REGISTRY_RANGE} [LIMIT count]
RAFTKV.REGISTRY.TXN [IF key <VALUE | VERSION | CREATE | MOD | LEASE> operator operand ...] \
[<THEN | ELSE> <PUT key value lease | DELETE start end | RANGE start end> ...]
RAFTKV.REGISTRY.WATCH since timeout_ms {_REGISTRY_RANGE}
RAFTKV.REGISTRY.STREAM since timeout_ms {_REGISTRY_RANGE}
RAFTKV.REGISTRY.HISTORY since {_REGISTRY_RANGE}
RAFTKV.LOCK.ACQUIRE name lease [SLOTS n] [VALUE value] [NOWAIT]
RAFTKV.LOCK.WAIT name token timeout_ms
RAFTKV.LOCK.RELEASE name token
RAFTKV.LOCK.CHECK name token
RAFTKV.LOCK.HOLDERS name
RAFTKV.LOCK.OBSERVE name cursor token timeout_ms
RAFTKV.TASK.ENQUEUE id queue name arguments [PRIORITY n] [RETRIES n] [BACKOFF ms] [TIMEOUT ms] [KEEP ms] \
[DELAY ms | AT unix_ms | AFTER ids [EVENIFFAILED]] [CRON schedule [MISSED]] \
[LIMIT n [KEY key] [SCOPE queue] [PER ms] [ADJUSTABLE]]
RAFTKV.TASK.LIMITS lease scope name limit per_ms [name limit per_ms ...]
RAFTKV.TASK.SHOW id
RAFTKV.TASK.WAIT id number timeout_ms
RAFTKV.TASK.LIST [AFTER id] [COUNT n] [STATE state] [QUEUE queue] [NAME name]
RAFTKV.TASK.COUNTS
RAFTKV.TASK.BACKLOG [queue ...]
RAFTKV.TASK.DECLARE after queue name schedule [queue name schedule ...]
RAFTKV.TASK.CANCEL id
RAFTKV.TASK.RETRY id
RAFTKV.TASK.DELETE id state
RAFTKV.TASK.CLAIM lease count {_QUEUES}
RAFTKV.TASK.BCLAIM timeout_ms lease count {_QUEUES}
RAFTKV.TASK.SERVE lease {_QUEUES}
RAFTKV.TASK.TAKE lease count profile
RAFTKV.TASK.BTAKE timeout_ms lease count profile
RAFTKV.TASK.HELD lease after_fence
RAFTKV.TASK.COMPLETE id fence result [numargs command [arg ...] ...]
RAFTKV.TASK.FAIL id fence error [CRASHED | FINAL | DELAY ms]
RAFTKV.TASK.POSTPONE id fence reason [UNSTARTED]
RAFTKV.TASK.RELEASE id fence [UNSTARTED]
RAFTKV.TASK.CHECK id fence
RAFTKV.STATUS [LEADER]
RAFTKV.TRANSFER [node]
RAFTKV.CHANGE index verb argument [verb argument ...]
RAFTKV.SHARDS
"""

SYNTAX: Final = {line.split()[0].lower(): line for line in _LINES.splitlines() if line}
"""The syntax of each command that has no subcommands, by its name in lower case."""
