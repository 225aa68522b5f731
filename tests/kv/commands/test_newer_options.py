"""Options that Redis added after 7.0, so that the installed server cannot check them."""

import pytest

from raftkv.kv.commands.table import needed_version, parse_request
from raftkv.kv.replies import NO_ARRAY, CommandError, Failure
from tests.kv.driver import Driver


def test_a_rank_comes_with_its_score():
    """A missing member or key gives a null array, and another word is refused."""
    driver = Driver()
    driver.write("zadd z 1.5 a 2 b inf c")
    assert driver.read("zrank z a withscore") == [0, 1.5]
    assert driver.read("zrevrank z a WITHSCORE") == [2, 1.5]
    assert driver.read("zrank z c withscore") == [2, float("inf")]
    assert driver.read("zrank z x withscore") is NO_ARRAY
    assert driver.read("zrevrank missing a withscore") is NO_ARRAY
    for request in ("zrank z a withscores", "zrank z a withscore withscore"):
        with pytest.raises(CommandError, match="wrong number of arguments"):
            driver.read(request)


def test_hscan_can_omit_the_values():
    """NOVALUES may stand before or after other options, but as the argument of MATCH it is a pattern."""
    driver = Driver()
    driver.write("hset h novalues 1 other 2")
    assert sorted(driver.read("hscan h 0 NOVALUES")[1]) == [b"novalues", b"other"]
    assert driver.read("hscan h 0 novalues match o* count 5") == [b"0", [b"other"]]
    assert driver.read("hscan h 0 match novalues") == [b"0", [b"novalues", b"1"]]
    assert driver.read("hscan h 0 match novalues novalues") == [b"0", [b"novalues"]]
    assert driver.read("hscan missing 0 novalues") == [b"0", []]
    assert isinstance(driver.read("hscan h 0 novalues count"), Failure)


def test_only_the_new_forms_need_version_2():
    """Release 0.1.0 would apply them differently inside a transaction."""
    requests = (b"zrank z a", b"hscan h 0 count 1", b"zrank z a withscore", b"hscan h 0 novalues")
    assert [needed_version(parse_request(request.split())) for request in requests] == [1, 1, 2, 2]
