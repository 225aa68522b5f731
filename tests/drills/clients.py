"""The programs of a drill that are not job queues."""

import redis
from redis.cache import CacheConfig

import raftkv
from raftkv.net.loopback import HOST
from tests.drills.program import Program
from tests.waiting import DEADLINE_SECONDS, wait_until


class RedisProgram(Program):
    def connect(self, **options):
        return self.stack.enter_context(redis.Redis.from_url(self.access.python_url(), socket_timeout=600, **options))


class Sessions(Program):
    """Handlers that share one ioredis connection."""

    def open(self):
        self.step = self.spawn_javascript("sessions", self.access.redis_url())


class SentinelClient(Program):
    def open(self):
        login = {"password": self.access.password, "ssl": True, "ssl_ca_certs": self.access.ca}
        nodes = [(HOST, port) for port in self.access.node_ports]
        self._sentinel = redis.Sentinel(nodes, sentinel_kwargs=login, socket_timeout=600, **login)
        self._client = self.stack.enter_context(self._sentinel.master_for("raftkv"))

    def step(self, number):
        self._client.sadd("sentinel", number)
        pipeline = self._client.pipeline(transaction=False)
        assert pipeline.sismember("sentinel", number).sadd("sentinel", number).execute() == [1, 0]

    def lost(self):
        return set(self.acknowledged) - set(map(int, self._client.smembers("sentinel")))


class Subscriber(RedisProgram):
    """A message arrives, unless the subscriber is disconnected."""

    def open(self):
        self._client = self.connect()
        self._subscription = self.stack.enter_context(self._client.pubsub())

    def step(self, number):
        try:
            if not self._subscription.subscribed:
                self._subscription.subscribe("news")
                self._receive(1)
            self._client.publish("news", number)
            self._receive(b"%d" % number)
        except redis.ConnectionError:
            self._subscription.reset()
            raise

    def _receive(self, data):
        def has_arrived():
            message = self._subscription.get_message(timeout=1)
            return message and message["data"] == data

        wait_until(f"the message {data}", has_arrived)


class CachingClient(RedisProgram):
    def open(self):
        self._writer = self.connect()
        self._reader = self.connect(protocol=3, cache_config=CacheConfig())

    def step(self, number):
        self._writer.set("price", number)
        wait_until("the cache to follow", lambda: self._reader.get("price") == b"%d" % number)


class FeatureDetector(RedisProgram):
    """Saves a session with HSETEX if COMMAND lists it."""

    def open(self):
        self._client = self.connect()
        self._client.set_response_callback("COMMAND", lambda reply, **options: reply)

    def step(self, number):
        if self._client.execute_command("COMMAND", "INFO", "HSETEX") == [None]:
            self._client.pipeline().hset("detected", number, 1).hexpire("detected", 3600, number).execute()
        else:
            self._client.hsetex("detected", str(number), 1, ex=3600)

    def lost(self):
        return set(self.acknowledged) - set(map(int, self._client.hkeys("detected")))


class LockHolder(Program):
    """Keeps one grant throughout, and counts under it exactly once."""

    def open(self):
        client = self.stack.enter_context(raftkv.connect(self.access.raftkv_url, timeout=DEADLINE_SECONDS))
        self._lock = self.stack.enter_context(raftkv.Lock(client, "report", ttl=DEADLINE_SECONDS / 2))
        self._client = client
        client.delete("reports")

    def step(self, number):
        with self._lock.transaction() as transaction:
            transaction.incr("reports")
        assert self._client.get("reports") == b"%d" % number
        assert not self._lock.lost.is_set()
