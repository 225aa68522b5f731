"""Sample handshake messages, and a strategy that draws replies."""

import msgspec
from hypothesis import strategies as st

from raftkv.codec.handshake import (
    NONCE_BYTES,
    PROTOCOL_VERSION,
    Hello,
)
from raftkv.kv.replies import Named, Pairs, SetReply, Simple


def hello(name: str, **changes: object) -> Hello:
    number = int(name[1:])
    own = Hello(
        PROTOCOL_VERSION,
        b"c" * 16,
        name,
        100 + number,
        7,
        0,
        f"h:{number}",
        f"h:10{number}",
        bytes([number]) * NONCE_BYTES,
    )
    return msgspec.structs.replace(own, **changes)


replies = st.recursive(
    st.one_of(
        st.none(),
        st.booleans(),
        st.integers(-(1 << 63), (1 << 63) - 1),
        st.binary(max_size=20),
        st.just(b"v" * 5000),
        st.floats(allow_nan=False),
        st.builds(Simple, st.text(max_size=20)),
    ),
    lambda inner: st.one_of(
        st.lists(inner, max_size=4),
        st.dictionaries(st.binary(max_size=5), inner, max_size=3),
        st.builds(Pairs, st.lists(st.tuples(inner, inner), max_size=3)),
        st.builds(Named, st.lists(st.tuples(st.binary(max_size=5), inner), unique_by=lambda pair: pair[0], max_size=3)),
        st.builds(SetReply, st.lists(st.binary(max_size=5), unique=True, max_size=3)),
    ),
    max_leaves=10,
)
