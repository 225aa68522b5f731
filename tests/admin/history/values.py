"""Writes and reads keys in a short notation, for the tests of rewinds."""

from types import SimpleNamespace

from tests.admin.history.commands import writes


def _requests(text):
    return [words for request in text.split(";") if (words := request.split())]


def execute(client, text):
    """Run the requests in `text`, which are separated by semicolons."""
    for words in _requests(text):
        client.execute(*words)


def mistake(where, text):
    """Run the requests in `text` as one transaction, and return its position."""
    where.client.execute("RAFTKV.EXEC", 0, *(word for words in _requests(text) for word in (len(words), *words)))
    return writes(where)[-1]["position"]


def limited_user(where):
    """Return `where` for a user that may use only keys that begin with ``app:``, and no scripts."""
    execute(where.client, "ACL SETUSER operator on >secret ~app:* +@all -@scripting")
    return SimpleNamespace(url=where.url.replace("://", "://operator:secret@"))


def content(client, key):
    """Return the value of `key` as words, with each expiry after an @."""
    kind = client.execute("TYPE", key)
    match kind.decode() if isinstance(kind, bytes) else kind:
        case "hash":
            fields = sorted(client.hgetall(key).items())
            times = client.execute("HPEXPIRETIME", key, "FIELDS", len(fields), *dict(fields))
            words = [b"%b=%b%b" % (*field, _expiry(ms)) for field, ms in zip(fields, times, strict=True)]
        case "set":
            words = sorted(client.smembers(key))
        case "zset":
            names = client.execute("ZRANGE", key, 0, -1)
            scores = map(float, client.execute("ZMSCORE", key, *names))
            words = [b"%b=%g" % pair for pair in zip(names, scores, strict=True)]
        case "list":
            words = client.lrange(key, 0, -1)
        case "stream":
            words = [fields[1] for _, fields in client.execute("XRANGE", key, "-", "+")]
        case _:
            words = [client.get(key) or b""]
    return (b" ".join(words) + _expiry(client.execute("PEXPIRETIME", key))).decode()


def _expiry(ms):
    return b"@%d" % ms if ms > 0 else b""
