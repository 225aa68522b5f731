"""Arguments for random commands on hashes, sets and sorted sets."""

NAMES = [b"a", b"b", b"c", b"", b"\r\n", b"1", b"22", b"\xfe", b"long " * 20]


MEMBERS = [b"m", b"n", b"", b"\xff", b"mm", b"m\x00", b"one", b"two", b"three", b"7"]
SCORES = [b"1", b"1", b"2", b"-3", b"0", b"2.5", b"1e3", b"inf", b"-inf", b"+7", b"0x10", b"0.1", b"3e-320"]

BOUNDS = [*SCORES, b"(1", b"(2", b"(-inf", b"(inf", b"-inf", b"+inf", b"-inf", b"inf", b"-4", b"100"]

EDGES = [b"-", b"+", b"[m", b"(m", b"[mm", b"(n", b"[", b"(", b"[\xff", b"[two", b"(one", b"[zz", b"[a"]

_HEAD = b"m" * (64 << 10)
_LONG_NAMES = {
    b"m": _HEAD,
    b"m\x00": _HEAD + b"\0",
    b"mm": _HEAD + b"m",
    b"one": _HEAD + b"o" * 40_000 + b"1",
    b"two": _HEAD + b"o" * 40_000 + b"2",
    b"three": b"t" * 100_000,
    b"b": _HEAD + b"b",
    b"c": _HEAD + b"c",
    b"i": b"i" * (1 << 20),
    b"t": b"t" * 70_000,
}


def lengthened(request: list[bytes]) -> list[bytes]:
    """Replace some keys, fields, members and lexicographic bounds with long ones, most of which begin alike."""

    def longer(word: bytes) -> bytes:
        if word[:1] in (b"[", b"("):
            return word[:1] + _LONG_NAMES.get(word[1:], word[1:])
        return _LONG_NAMES.get(word, word)

    return [request[0], *map(longer, request[1:])]
