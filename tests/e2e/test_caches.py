"""Unmodified Django, django-redis and Flask-Caching caches work and survive a leader failure."""

import functools
import time
from collections.abc import Callable, Iterator

import pytest
import redis
from django.conf import settings
from django.contrib.sessions.backends.cache import SessionStore
from django.core.cache import caches
from django.test.utils import override_settings
from django_redis import get_redis_connection
from django_redis.exceptions import ConnectionInterrupted
from flask import Flask
from flask_caching import Cache

from tests.e2e.cluster import Cluster

DJANGO = "django.core.cache.backends.redis.RedisCache"
DJANGO_REDIS = "django_redis.cache.RedisCache"

if not settings.configured:
    settings.configure(USE_TZ=True)


def url(cluster: Cluster, node: str) -> str:
    """Where a program is told that its Redis is."""
    return f"redis://{cluster.address(node)}/0"


@pytest.fixture(params=[DJANGO, DJANGO_REDIS], ids=["django", "django-redis"])
def backend(request: pytest.FixtureRequest, cluster: Cluster) -> Iterator[str]:
    """Django, with one of its caches at a node that does not lead."""
    name = str(request.param)
    with override_settings(CACHES={"default": {"BACKEND": name, "LOCATION": url(cluster, cluster.followers()[0])}}):
        yield name


@pytest.mark.long
@pytest.mark.harmless
def test_djangos_caches_do_what_they_promise(backend: str, cluster: Cluster) -> None:
    """What is set is got, added once, counted, touched, deleted and expires; many at once; and sessions are kept there."""
    cache = caches["default"]
    cache.set("plain", {"a": [1, None, "ü"]})
    assert cache.get("plain") == {"a": [1, None, "ü"]}
    assert (cache.add("plain", 1), cache.add("new", 1, timeout=None)) == (False, True)
    assert cache.get_or_set("made", lambda: 5) == 5
    assert (cache.incr("new"), cache.incr("new", 41), cache.decr("new", 3)) == (2, 43, 40)
    with pytest.raises(ValueError, match="not found"):
        cache.incr("nothing")
    assert not cache.set_many({"x": 1, "y": "two", "z": b"3"}, timeout=100)
    assert cache.get_many(["x", "y", "z", "nothing"]) == {"x": 1, "y": "two", "z": b"3"}
    assert ("x" in cache, cache.has_key("nothing")) == (True, False)
    cache.delete_many(["x", "y"])
    assert (cache.delete("z"), cache.delete("z")) == (True, False)
    assert (cache.touch("plain", 100), cache.touch("nothing", 100)) == (True, False)
    cache.set("short", 1, timeout=1)
    cache.set("gone", 1, timeout=0)
    assert cache.get("gone", "nothing") == "nothing"
    cluster.wait("a value to expire", lambda: cache.get("short") is None)
    assert (cache.incr_version("plain"), cache.get("plain"), cache.get("plain", version=2)) == (
        2,
        None,
        {"a": [1, None, "ü"]},
    )
    with override_settings(SESSION_ENGINE="django.contrib.sessions.backends.cache"):
        session = SessionStore()
        session["user"] = 7
        session.save()
        assert SessionStore(session.session_key)["user"] == 7
        session.flush()
        assert not SessionStore(session.session_key).exists(session.session_key)
    assert cache.clear() in (True, None)
    assert cache.get("new") is None
    assert backend in (DJANGO, DJANGO_REDIS)


@pytest.mark.harmless
def test_django_redis_gives_more(cluster: Cluster) -> None:
    """Times to live, keys by pattern, locks, sets, hashes, sorted sets, and counters that are made when they are not there."""
    with override_settings(
        CACHES={"default": {"BACKEND": DJANGO_REDIS, "LOCATION": url(cluster, "n1"), "KEY_PREFIX": "site"}}
    ):
        cache = caches["default"]
        cache.set("a:1", 1, timeout=100)
        cache.set("a:2", 2, timeout=None)
        cache.set("b", 3, nx=True)
        assert not cache.set("b", 4, nx=True)
        assert (95 < cache.ttl("a:1") <= 100, cache.ttl("a:2"), cache.ttl("nothing")) == (True, None, 0)
        assert (cache.persist("a:1"), cache.pexpire("a:1", 50_000), cache.expire_at("a:2", int(time.time()) + 50)) == (
            True,
            True,
            True,
        )
        assert sorted(cache.keys("a:*")) == ["a:1", "a:2"]
        assert sorted(cache.iter_keys("*", itersize=1)) == ["a:1", "a:2", "b"]
        assert cache.delete_pattern("a:*") == 2
        assert (cache.incr("fresh", 3, ignore_key_check=True), cache.incr("fresh", -1)) == (3, 2)
        lock = cache.lock("lock", timeout=30)
        assert lock.acquire(blocking=False)
        assert not cache.lock("lock").acquire(blocking=False)
        lock.extend(5)
        lock.release()
        assert (cache.sadd("set", "x", "y"), cache.smembers("set"), cache.sismember("set", "x")) == (
            2,
            {"x", "y"},
            True,
        )
        assert (cache.hset("hash", "f", [1]), cache.hexists("hash", "f"), cache.hkeys("hash"), cache.hlen("hash")) == (
            1,
            True,
            ["f"],
            1,
        )
        assert (cache.zadd("scores", {"ann": 2, "bob": 1}), cache.zrange("scores", 0, -1)) == (2, ["bob", "ann"])
        assert get_redis_connection().ping() is True
        cache.clear()
        assert cache.keys("*") == []


def flask_cache(cluster: Cluster, node: str, **more: object) -> tuple[Flask, Cache]:
    """An application with a cache at a node."""
    app = Flask("app")
    address = {"CACHE_TYPE": "RedisCache", "CACHE_REDIS_URL": url(cluster, node), "CACHE_KEY_PREFIX": "app:", **more}
    cache = Cache(app, config=address)
    return app, cache


@pytest.mark.harmless
def test_flask_caching_keeps_pages_and_results(cluster: Cluster) -> None:
    """A page and a function run once until what is kept of them is deleted or expires."""
    app, cache = flask_cache(cluster, cluster.followers()[0])
    calls: list[object] = []

    @app.route("/page")
    @cache.cached(timeout=100)
    def page() -> str:
        calls.append("page")
        return f"page {len(calls)}"

    @cache.memoize(100)
    def double(number: int) -> int:
        calls.append(number)
        return 2 * number

    browser = app.test_client()
    assert [browser.get("/page").text for _ in range(3)] == ["page 1"] * 3
    with app.app_context():
        assert [double(4), double(4), double(5), double(5)] == [8, 8, 10, 10]
        assert calls == ["page", 4, 5]
        cache.delete_memoized(double, 4)
        assert [double(4), double(5)] == [8, 10]
        assert calls == ["page", 4, 5, 4]
        cache.delete("view//page")
        assert browser.get("/page").text == "page 5"
        assert cache.set("k", (1, "two"), timeout=50)
        assert (cache.get("k"), cache.has("k"), cache.add("k", 5)) == ((1, "two"), True, False)
        assert cache.set_many({"a": 1, "b": None})
        assert (cache.get_many("a", "b", "c"), cache.get_dict("a", "c")) == ([1, None, None], {"a": 1, "c": None})
        assert cache.cache.inc("count", 3) == 3
        assert cache.cache.dec("count") == 2
        assert cache.cache.unlink("a") == 1  # type: ignore[attr-defined]
        assert cache.delete_many("b", "count")
        assert cache.clear()
        assert (cache.get("k"), double(4), calls[-1]) == (None, 8, 4)


Setter = Callable[[str, int], object]
Getter = Callable[[str], object]


def caches_at(cluster: Cluster, node: str) -> list[tuple[Setter, Getter]]:
    """Each of the three caches at a node."""
    found: list[tuple[Setter, Getter]] = []
    for name, backend in (("django", DJANGO), ("django-redis", DJANGO_REDIS)):
        with override_settings(
            CACHES={"default": {"BACKEND": backend, "LOCATION": url(cluster, node), "KEY_PREFIX": name}}
        ):
            cache = caches["default"]
            found.append((cache.set, cache.get))
    app, of_flask = flask_cache(cluster, node)
    with app.app_context():
        found.append((of_flask.cache.set, of_flask.cache.get))
    return found


@pytest.mark.long
def test_a_cache_at_another_node_sees_no_error_when_the_leader_is_killed(cluster: Cluster) -> None:
    """Programs at a node that stays write and read on, and find everything that they wrote before."""
    leader = cluster.wait_for_leader()
    found = caches_at(cluster, cluster.followers()[0])
    for put, _ in found:
        for each in range(10):
            put(f"before-{each}", each)
    cluster.kill(leader)
    for put, get in found:
        for each in range(10):
            put(f"after-{each}", each)
        assert [get(f"before-{each}") for each in range(10)] == list(range(10))
        assert [get(f"after-{each}") for each in range(10)] == list(range(10))


@pytest.mark.long
def test_a_cache_whose_node_is_killed_works_again_when_it_is_back(cluster: Cluster) -> None:
    """Programs at the leader see redis-py's errors while that is gone. When it runs again, the same caches go on with what they had."""
    leader = cluster.wait_for_leader()
    found = caches_at(cluster, leader)
    for put, _ in found:
        put("k", 5)
    cluster.kill(leader)
    for _, get in found:
        with pytest.raises((redis.ConnectionError, ConnectionInterrupted)):
            get("k")
    cluster.start(leader)

    def back(get: Getter) -> bool:
        try:
            return get("k") == 5
        except redis.RedisError, ConnectionInterrupted:
            return False

    for _, get in found:
        cluster.wait("the cache to work again", functools.partial(back, get))
