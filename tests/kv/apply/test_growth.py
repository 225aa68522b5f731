"""Which writes pass when space is short."""

import pytest

from raftkv.kv.apply.growth import may_grow
from raftkv.kv.command import Command, Kind
from raftkv.kv.commands.table import SPECS, parse_request

SESSION = "ab" * 16
FREEING = [
    *("del k", "unlink k", "getdel k", "delex k ifeq v", "flushdb", "flushall", "swapdb 0 1", "move k 5"),
    *("expire k 1", "pexpire k 1", "expireat k 1", "pexpireat k 1", "persist k", "getex k ex 1"),
    *("rename k l", "renamenx k l", "hdel k f", "hpersist k fields 1 f", "hgetdel k fields 1 f", "hgetex k fields 1 f"),
    *("lpop k", "rpop k 2", "lmpop 1 k left", "ltrim k 0 1", "lrem k 0 e", "blpop k 1", "brpop k 1"),
    *("blmpop 1 1 k left", "srem k m", "spop k", "smove k l m", "zrem k m", "zpopmin k", "zpopmax k"),
    *("zmpop 1 k min", "bzpopmin k 1", "bzpopmax k 1", "bzmpop 1 1 k min", "zremrangebyrank k 0 1"),
    *("zremrangebyscore k 0 1", "zremrangebylex k - +", "xdel k 1-1", "xtrim k maxlen 0", "xack k g 1-1"),
    *("xgroup destroy k g", "xgroup delconsumer k g c", "xreadgroup group g c streams k >", "xclaim k g c 0 1-1"),
    *("xautoclaim k g c 0 0", "raftkv.registry.delete k", "raftkv.lease.revoke 1", "raftkv.lease.renew 1"),
    *("raftkv.lock.acquire l 1", "raftkv.lock.release l 1", "raftkv.task.cancel t"),
]
GROWING = ["set k v", "append k v", "hset k f v", "rpush k e", "sadd k m", "zadd k 1 m", "xadd k * f v", "copy k l"]
GROWING += ["sort k store l", "sunionstore k l", "xgroup create k g 0", "raftkv.registry.put k v", "setbit k 99 1"]


def forms(line: str) -> list[Command]:
    """Return the command in two databases, alone, in a session and in a transaction that also deletes."""
    words = line.split()
    requests = [words, ["raftkv.once", SESSION, "1", "0", *words]]
    if "no_multi" not in SPECS[words[0]].flags:
        transaction = ["raftkv.exec", "0", "2", "del", "k", str(len(words)), *words]
        requests += [transaction, ["raftkv.once", SESSION, "1", "0", *transaction]]
    return [
        parse_request([word.encode() for word in request], database=database)
        for request in requests
        for database in (0, 3)
    ]


@pytest.mark.parametrize(("lines", "grows"), [(FREEING, False), (GROWING, True)])
def test_a_wrapper_does_not_change_the_verdict(lines: list[str], grows: bool) -> None:
    """Deletes pass and growth does not, in any database, session or transaction."""
    for line in lines:
        assert {may_grow(command) for command in forms(line)} == {grows}, line


def test_every_redis_write_that_passes_without_memory_is_covered() -> None:
    """The table's `denyoom` flag and `may_grow` agree, so a new way to delete cannot be forgotten."""
    passing = {
        name
        for name, spec in SPECS.items()
        if spec.kind is Kind.WRITE and "denyoom" not in spec.flags and not name.startswith(("raftkv.", "eval", "fcall"))
    }
    assert passing <= {line.split()[0] for line in FREEING}


@pytest.mark.parametrize(("first", "grows"), [("del k", False), ("hdel k f", False), ("get k", True)])
def test_a_transaction_may_count_what_it_deletes(first: str, grows: bool) -> None:
    """Counters alone are growth."""
    request = f"raftkv.exec 0 {len(first.split())} {first} 2 incr version 4 hincrby blob references -1"
    assert may_grow(parse_request(request.encode().split(), database=2)) is grows


@pytest.mark.parametrize(
    ("members", "grows"),
    [
        ("2 get bank:raftkv-upkeep 5 xadd bank * f v 3 rpush bank:0a piece", False),
        ("2 get bank:raftkv-upkeep 3 rpush bank2 piece", True),
        ("2 get bank:raftkv-upkeep 3 copy bank other", True),
        ("2 get bank:raftkv-upkeep 4 sort bank store other", True),
        ("2 get bank:checkpoint 5 xadd bank * f v", True),
    ],
)
def test_the_upkeep_of_a_journal_may_add_only_to_its_own_keys(members: str, grows: bool) -> None:
    assert may_grow(parse_request(f"raftkv.exec 0 {members}".encode().split(), database=2)) is grows
