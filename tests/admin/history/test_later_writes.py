"""A rewind keeps what the application has written after the mistake, and what it writes during the rewind."""

import json
import tempfile
from itertools import count

import pytest

from raftkv.admin.history import rewind
from raftkv.backup.history import changes
from raftkv.client.direct import DirectConnection
from tests.admin.history.commands import run, writes
from tests.admin.history.values import content, execute, limited_user, mistake
from tests.backup.restored_nodes import address
from tests.objects.conftest import eventually, node_at
from tests.server.lua.libraries import library

pytestmark = pytest.mark.usefixtures("own_logging")

FAR = 4_000_000_000_000
BOTH = "--undo", "--before"

# The options, then the writes before the mistake, the mistake, the later writes, the result and the exit code.
CASES = [
    (BOTH, "HSET k a 1 b 1", "DEL k", "HSET k c 2", "a=1 b=1 c=2", 0),
    (BOTH, "SADD k a b", "SREM k a", "SADD k c", "a b c", 0),
    (BOTH, "ZADD k 1 a -inf b", "ZADD k 5 b", "ZADD k 2 c", "b=-inf a=1 c=2", 0),
    (BOTH, f"HSET k a 1; HPEXPIREAT k {FAR} FIELDS 1 a", "HSET k a 1", "HSET k b 2", f"a=1@{FAR} b=2", 0),
    (BOTH, "RPUSH k a", "EXPIRE k 1000", "RPUSH k b", "a b", 0),
    (BOTH, "SET k a", "PEXPIRE k 1", "", "a", 0),
    (BOTH, "RPUSH k a b", "DEL k", "RPUSH k c d; LPOP k", "a b d", 0),
    (BOTH, "LPUSH k a b", "DEL k", "LPUSH k c", "c b a", 0),
    (BOTH, "RPUSH k a b c", "LPOP k 2", "RPUSH k d", "a b c d", 0),
    (BOTH, "RPUSH k a b c", "LREM k 1 b", "", "a b c", 0),
    (BOTH, "RPUSH k a", "DEL k", "RPUSH k b; LPUSH k c", "c b", 4),
    (BOTH, "RPUSH k a b", "DEL k", "RPUSH k b", "b", 4),
    (BOTH, "SET k a", "DEL k", "SADD k b", "b", 4),
    (BOTH, "XADD k 1 f a", "DEL k", "XADD k 2 f b", "a b", 0),
    (BOTH, "XADD k 1 f a; XADD k 2 f b", "XTRIM k MAXLEN 1", "XADD k 3 f c", "a b c", 0),
    (BOTH, "XADD k 1 f a", "DEL k", "XADD k 1 f b", "b", 4),
    (BOTH, "XADD k 1 f a", "DEL k", "XADD k 2 f b; XGROUP CREATE k g 0", "b", 4),
    (["--before"], "HSET k a 1 b 1", "HDEL k a", "HSET k b 2", "a=1 b=1", 0),
    (["--before"], "RPUSH k a b", "RPOP k", "RPUSH k c", "a c", 4),
    (["--undo"], "HSET k a 1 b 1 c 1", "HDEL k a", "HSET k b 2; HDEL k c", "a=1 b=2", 0),
    (["--undo"], "HSET k a 1 b 1", "DEL k", "HSET k a 2", "a=2 b=1", 4),
    (["--undo"], "HSET k a 1", "HSET k a 9 b 9", "HSET k c 2", "a=1 c=2", 0),
    (["--undo"], "SADD k a b", "DEL k", "SADD k a; SREM k a", "b", 4),
    (["--undo"], "SADD k a b", "SREM k a", "DEL k", "", 4),
    (["--undo"], "SET k a", "DEL k", "SET k b; DEL k", "", 4),
    (["--undo"], "SET k 1", "INCRBY k 10", "INCR k", "12", 4),
    (["--undo"], "", "SET k a", "", "", 0),
    (["--undo"], "RPUSH k a b c", "LPOP k", "LPOP k; RPUSH k d", "a c d", 0),
    (["--undo"], "RPUSH k a b", "RPOP k", "RPUSH k c", "a b c", 0),
    (["--undo"], "RPUSH k a b", "LPOP k", "LPUSH k a; LPOP k", "b", 4),
    (["--undo"], "RPUSH k a", "RPUSH k bad", "RPUSH k b", "a b", 0),
    (["--undo"], "RPUSH k a b", "LSET k 0 bad", "", "a b", 0),
    (["--undo"], "RPUSH k a", "DEL k", "RPUSH k b; LPOP k", "a", 0),
    (["--undo"], "XADD k 1 f a", "XADD k 2 f bad", "XADD k 3 f b", "a b", 0),
    # A removal by name counts although it found nothing.
    *(
        (["--undo"], "SET k a", "DEL k", removal, "", 0)
        for removal in ("DEL k", "GETDEL k", "EXPIRE k 0", "PEXPIREAT k 1", "DELEX k IFEQ a")
    ),
    (["--undo"], "HSET k a 1", "DEL k", "UNLINK k; HSET k b 2", "b=2", 0),
    (["--undo"], "HSET k a 1 b 1 c 1", "DEL k", "HDEL k a; HEXPIRE k 0 FIELDS 1 b", "c=1", 0),
    (["--undo"], "SADD k a b", "SREM k a", "SREM k a", "b", 0),
    (
        ["--undo"],
        "ZADD k 1 a 2 b 3 c 4 d",
        "DEL k",
        "ZREM k d; ZREMRANGEBYSCORE k 0 1; ZREMRANGEBYSCORE k 0 (3",
        "c=3",
        0,
    ),
    (["--undo"], "ZADD k 0 a 0 b", "DEL k", "ZREMRANGEBYLEX k - [a", "b=0", 0),
    (["--undo"], "ZADD k 1 a 5 b", "ZADD k 9 a", "ZREMRANGEBYSCORE k 0 2", "b=5", 0),
    (["--undo"], "RPUSH k a b c b", "DEL k", "LREM k 0 b; LREM k 1 a; RPUSH k d", "c d", 0),
    (["--undo"], "RPUSH k a b a", "DEL k", "LREM k 1 a", "", 4),
    (["--undo"], "XADD k 1 f a; XADD k 2 f b; XADD k 3 f c", "DEL k", "XDEL k 3; XTRIM k MINID 2", "b", 0),
    # Other writes without an effect keep nothing from returning.
    (["--undo"], "SET k a", "DEL k", "EXPIRE k 1000; DELEX k IFEQ b; HDEL k a; SET k b XX", "a", 0),
    (["--undo"], "RPUSH k a b", "DEL k", "LPOP k; LTRIM k 0 0", "a b", 0),
    (["--undo"], "ZADD k 1 a", "DEL k", "ZPOPMIN k; ZADD k XX 2 a", "a=1", 0),
    (["--undo"], "SADD k a", "SADD k b", "SADD k b", "a b", 4),
    (["--undo"], "SADD k a; SADD k:2 b", "DEL k", "SUNIONSTORE k k:2", "b", 4),
    (["--undo"], f"HSET k a 1; PEXPIREAT k {FAR}", "DEL k", "HSET k b 2", f"a=1 b=2@{FAR}", 0),
    (["--undo"], f"HSET k a 1; PEXPIREAT k {FAR}", "DEL k", "HSET k b 2; PERSIST k", "a=1 b=2", 0),
    (["--undo"], "HSET k a 1", "DEL k", f"HSET k b 2; PEXPIREAT k {FAR}", f"a=1 b=2@{FAR}", 0),
    (["--delete-new --before", "--replace --undo"], "HSET k a 1", "DEL k", "HSET k b 2", "a=1", 0),
    (["--delete-new --before", "--replace --before"], "RPUSH k a", "DEL k", "RPUSH k b", "a", 0),
]


@pytest.fixture
def node():
    with node_at(None) as running:
        yield running


def rewound(where, *arguments, exit_code=0):
    return json.loads(run(where, "rewind", *arguments, "--json", exit_code=exit_code))


def check_cases(node, option, exit_code):
    """Run the cases side by side, with all mistakes in one transaction."""
    chosen = {f"k{number}": case for number, case in enumerate(CASES) if option in case[0] and case[-1] == exit_code}
    before, wrong, later = (
        ";".join(case[part].replace(" k", f" {key}") for key, case in chosen.items()) for part in (1, 2, 3)
    )
    execute(node.client, before)
    position = mistake(node, wrong)
    execute(node.client, later)
    preview = rewound(node, *option.split(), position)
    done = rewound(node, *option.split(), position, "--yes", exit_code=exit_code)
    expected = {key: case[4] for key, case in chosen.items()}
    assert {key: content(node.client, key) for key in chosen} == expected
    assert (preview["counts"], preview["elements"]) == (done["counts"], done["elements"])
    assert {one["key"] for one in done["changes"] if "--replace" in one["reason"]} == {*(chosen if exit_code else ())}
    again = rewound(node, *option.split(), position)["changes"]
    assert [one for one in again if one["action"] != "skip"] == []


@pytest.mark.long
def test_the_writes_of_a_function_are_undone_without_its_library():
    with node_at(None) as node:
        execute(node.client, "ZADD k 1 job")
        node.client.execute("FUNCTION", "LOAD", library("redis.call('del', keys[1])"))
        position = mistake(node, "FCALL f 1 k")
        node.client.execute("FUNCTION", "FLUSH")
        rewound(node, "--undo", position, "--yes")
        assert content(node.client, "k") == "job=1"


@pytest.mark.long
def test_the_undo_of_a_function_flush_names_the_backup_that_has_the_library():
    with node_at(None) as node:
        node.client.execute("FUNCTION", "LOAD", library("return 1"))
        position = mistake(node, "FUNCTION FLUSH")
        assert f"backup create DEST --before {position}" in run(node, "rewind", "--undo", position, exit_code=1)


def test_jobs_return_although_a_scheduler_has_polled_for_them(node):
    """Huey reads and removes the due range in a script, once a second, whether or not it finds anything."""
    execute(node.client, "ZADD k 1 due 9 later")
    position = mistake(node, "DEL k")
    poll = "return {redis.call('zrangebyscore', KEYS[1], 0, 5), redis.call('zremrangebyscore', KEYS[1], 0, 5)}"
    assert node.client.execute("EVAL", poll, 1, "k") == [[], 0]
    rewound(node, "--undo", position, "--yes")
    assert content(node.client, "k") == "due=1 later=9"


@pytest.mark.long
@pytest.mark.parametrize(("option", "exit_code"), sorted({(one, case[-1]) for case in CASES for one in case[0]}))
def test_later_work_survives(node, option, exit_code):
    """The preview has the counts of the rewind, what is not back names --replace, and a repetition changes nothing."""
    check_cases(node, option, exit_code)


@pytest.mark.long
def test_an_undo_changes_nothing_else(node):
    """Counters, finished jobs and released locks stay. A position at which nothing was written is an error."""
    execute(node.client, "SET page a; SET visits 1; RPUSH jobs a b; SET lock me")
    position = mistake(node, "DEL page")
    execute(node.client, "INCR visits; LPOP jobs; DEL lock")
    assert [one["key"] for one in rewound(node, "--undo", position, "--yes")["changes"]] == ["page"]
    assert "no selected key" in run(node, "rewind", "--undo", position + "9", exit_code=1)
    for wrong in (["5m"], [position, "--to", "5m"], [position, "--delete-new"]):
        run(node, "rewind", "--undo", *wrong, exit_code=2)


@pytest.mark.long
def test_writes_between_a_mistaken_ttl_and_its_expiry_return(node):
    """So does what came after it. A key whose content the mistake has changed too is left alone."""
    execute(node.client, "HSET h a 1 b 1; SET n 1; RPUSH l a b; SET both a")
    wrong = "PEXPIRE h 1500; PEXPIRE n 1600; PEXPIRE l 1500; SET both b PX 1500"
    later = "HSET h c 2; HDEL h a; INCR n; LPOP l; RPUSH l c; APPEND both c"
    with DirectConnection(address(node)) as connection:
        connection.pipeline([words.split() for words in f"MULTI; {wrong}; EXEC; {later}".split(";")])
    eventually(lambda: not node.client.exists("h", "n", "l", "both"))
    execute(node.client, "HSET h d 3")
    position = next(write["position"] for write in writes(node) if write["command"] == "EXPIRE")
    done = rewound(node, "--undo", position, "--yes", exit_code=4)
    assert [one["key"] for one in done["changes"] if one["reason"]] == ["both"]
    assert [content(node.client, key) for key in "hnl"] == ["b=1 c=2 d=3", "2", "b c"]


def test_an_acknowledged_entry_is_not_pending_again(node):
    """The XACK found no stream."""
    execute(node.client, "XADD x 1 f a; XADD x 2 f b; XGROUP CREATE x g 0; XREADGROUP GROUP g w STREAMS x >")
    position = mistake(node, "FLUSHALL")
    execute(node.client, "XACK x g 1")
    run(node, "rewind", "--undo", position, "--yes")
    assert node.client.execute("XPENDING", "x", "g")[:2] == [1, b"2-0"]


def test_a_later_flush_is_named(node):
    """Without the first flush, the second one would have deleted the key."""
    execute(node.client, "SET k a")
    position = mistake(node, "FLUSHALL")
    execute(node.client, "FLUSHALL")
    assert rewound(node, "--undo", position, "--yes", exit_code=4)["counts"]["skip"] == 1


def test_the_preview_counts_elements_within_80_columns(node):
    """Only the fields that differ are written."""
    key = "a:rather:long:name:for:the:users:of:an:application"
    execute(node.client, f"HSET {key} same 1 gone 1 wrong 1")
    position = mistake(node, f"HDEL {key} gone; HSET {key} wrong 2 later 2")
    preview = run(node, "rewind", "--before", position, "--delete-new")
    assert f"{key}\n         1 restored, 1 overwritten, 1 deleted\n" in preview
    assert max(map(len, preview.splitlines()[:-1])) <= 80  # a command line is never broken
    run(node, "rewind", "--before", position, "--yes")
    assert writes(node, "--values")[-1]["arguments"]["fields"] == ["gone", "1", "wrong", "1"]


def before_each_request(patch, action):
    send, numbers = rewind.KeyWriter._send, count(1)

    def interfere(writer, commands):
        action(next(numbers))
        return send(writer, commands)

    patch.setattr(rewind.KeyWriter, "_send", interfere)


@pytest.mark.long
@pytest.mark.parametrize("step", [2, 2000])
def test_keys_that_are_always_busy_come_back_without_scripts(node, monkeypatch, step):
    """Each is written between any two requests of the rewind, whose user may write only its own prefix."""
    monkeypatch.setattr(changes, "STEP_ELEMENTS", step)
    add = "HSET app:h {0} 1; SADD app:s {0}; ZADD app:z 1 {0}; RPUSH app:l {0}".format
    names = ["a", "b", "c"]
    execute(node.client, ";".join(map(add, names)))
    position = mistake(node, "FLUSHALL")

    def write(number):
        names.append(f"n{number:03}")
        execute(node.client, add(names[-1]))

    before_each_request(monkeypatch, write)
    run(limited_user(node), "rewind", "--undo", position, "--yes")
    assert {content(node.client, f"app:{key}").replace("=1", "") for key in "hszl"} == {" ".join(names)}


def check_elements_written_meanwhile(node, patch):
    execute(node.client, f"HSET h a 1 b 1 c 1 d 1; HPEXPIREAT h {FAR} FIELDS 1 c; ZADD z 0.1 a 1 b 3 c")
    position = mistake(node, "HSET h a 9 b 9 x 9; HDEL h c d; ZADD z 9.1 a 9 b inf c 9 x")
    script = rewind.Merger._script

    def write_first(merger, edits):
        execute(node.client, "HSET h b 2" if merger._key == b"h" else "ZADD z 2 b")
        return script(merger, edits)

    patch.setattr(rewind.Merger, "_script", write_first)
    before_each_request(patch, lambda number: execute(node.client, "HSET h d 2; ZADD z 1 busy; ZREM z busy"))
    report = rewound(node, "--undo", position, "--yes", exit_code=4)
    assert report["elements"]["left"] == 3
    assert {one["key"]: sorted(one["left_elements"]) for one in report["changes"]} == {"h": ["b", "d"], "z": ["b"]}
    assert (content(node.client, "h"), content(node.client, "z")) == (f"a=1 b=2 c=1@{FAR} d=2", "a=0.1 b=2 c=3")


@pytest.mark.long
def test_an_element_that_is_written_during_the_rewind_stays(node, monkeypatch):
    """The other elements of its busy key are overwritten, deleted and restored with their TTLs."""
    check_elements_written_meanwhile(node, monkeypatch)


@pytest.mark.long
@pytest.mark.parametrize("step", [2, 2000])
def test_a_stream_keeps_the_entries_that_arrive_during_the_rewind(node, monkeypatch, step):
    """A user that is limited to a prefix can build its copy."""
    monkeypatch.setattr(changes, "STEP_ELEMENTS", step)
    execute(node.client, "XADD app:x 1 f a; XADD app:x 2 f b")
    position = mistake(node, "DEL app:x")
    before_each_request(monkeypatch, lambda number: number < 6 and execute(node.client, f"XADD app:x * f {number}"))
    run(limited_user(node), "rewind", "--undo", position, "--yes")
    assert (content(node.client, "app:x"), node.client.dbsize()) == ("a b 1 2 3 4 5", 1)


@pytest.mark.long
def test_a_busy_string_goes_back_with_the_option_that_is_named(node, monkeypatch):
    """Without it, the counter is left alone."""
    execute(node.client, "SET counter 100")
    position = mistake(node, "DEL counter")
    before_each_request(monkeypatch, lambda number: execute(node.client, "INCR counter"))
    assert "--replace" in run(node, "rewind", "--before", position, "--yes", exit_code=4)
    run(node, "rewind", "--before", position, "--replace", "--yes")
    assert content(node.client, "counter") == "100"


@pytest.mark.long
@pytest.mark.parametrize(("step", "lost"), [(2, 2), (2000, 1), (2000, 2)])
def test_a_write_whose_reply_was_lost_is_not_repeated_by_resume(node, monkeypatch, tmp_path, step, lost):
    """A list gets no element twice, and a string that is back is no conflict."""
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))
    monkeypatch.setattr(changes, "STEP_ELEMENTS", step)
    execute(node.client, "RPUSH jobs a b c d e; SET page a")
    position = mistake(node, "FLUSHALL")
    send, numbers = rewind.KeyWriter._send, count(1)

    def lose_reply(writer, commands):
        replies = send(writer, commands)
        if next(numbers) == lost:
            raise KeyboardInterrupt
        return replies

    monkeypatch.setattr(rewind.KeyWriter, "_send", lose_reply)
    run(node, "rewind", "--undo", position, "--yes", exit_code=3)
    execute(node.client, "RPUSH jobs f")
    run(node, "rewind", "--resume", *tmp_path.iterdir(), "--yes")
    assert (content(node.client, "jobs"), content(node.client, "page")) == ("a b c d e f", "a")


@pytest.mark.long
def test_fields_that_newer_commands_have_removed_do_not_return():
    with node_at(None) as node:
        execute(node.client, "HSET k a 1 b 1 c 1 d 1")
        position = mistake(node, "DEL k")
        execute(node.client, "HGETDEL k FIELDS 1 a; HGETEX k EX 0 FIELDS 1 b; HSETEX k PXAT 1 FIELDS 1 c d")
        execute(node.client, "HGETEX k FIELDS 1 d")
        rewound(node, "--undo", position, "--yes")
        assert content(node.client, "k") == "d=1"
