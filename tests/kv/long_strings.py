"""Random requests on strings whose lengths and offsets lie around the threshold and the ends of chunks."""

from raftkv.kv.types.chunked_string import Chunking

TINY = Chunking(2, 3)
KEYS = (b"a", b"b", b"c")

_FORMS = (
    "set K V", "set K V", "set K V ex 90000", "set K V keepttl", "set K V get", "setex K 90000 V", "setnx K V",
    "mset K V K V", "append K V", "append K x", "setrange K N V", "setrange K N xyz", "setbit K B 0", "setbit K B 1",
    "bitfield K incrby i33 B 77 get u16 B set u8 B 0", "bitfield K get u8 B", "bitfield_ro K get i64 B",
    "getbit K B", "getrange K N N", "getrange K -N -1", "bitcount K", "bitcount K N N", "bitcount K B B bit",
    "bitpos K 0", "bitpos K 1", "bitpos K 0 N", "bitpos K 1 N N", "bitpos K 0 B B bit", "bitpos K 1 B -1 bit",
    "bitop xor K K K", "get K", "mget K K", "strlen K", "type K", "exists K K", "incr K", "getdel K", "del K",
    "getex K ex 90000", "getex K persist", "expire K 90000", "expire K -1", "persist K", "rename K K", "renamenx K K",
    "copy a b replace", "copy b c", "move K 1", "copy K K db 1 replace", "swapdb 0 1", "rpush K x", "dbsize",
)  # fmt: skip


def request(rng, chunking):
    """Return a request whose reply does not depend on the time."""

    def size():
        edges = (1, chunking.threshold_bytes, *(count * chunking.chunk_bytes for count in (1, 2, 3)))
        return max(rng.choice(edges) + rng.randint(-2, 2), 0)

    def value():
        return rng.choice((rng.randbytes(size()), bytes(size()), b"\xff" * size()))

    arguments = {
        "K": lambda: rng.choice(KEYS),
        "V": value,
        "N": lambda: b"%d" % size(),
        "-N": lambda: b"%d" % -size(),
        "B": lambda: b"%d" % (8 * size() + rng.randrange(8)),
    }
    form = "flushdb" if rng.random() < 0.005 else rng.choice(_FORMS)
    return [arguments.get(word, word.encode)() for word in form.split()]
