"""Each peer message of each release is still understood, and is still written so that the release understands it."""

import json
from pathlib import Path

import msgspec
import pytest

from tests.compat.internals import REFUSAL_PHRASES, decode_frame, encode_message
from tests.compat.recordings import DATA, field_names
from tests.compat.release import COMMITS

MESSAGES = {
    f"{release}-{name}": message
    for release in COMMITS
    for name, message in json.loads((DATA / release / "messages.json").read_text()).items()
}
HEADER_BYTES = 16
STREAM_BYTE = 3


def without_appended(new, old):
    """`new` without the fields at the ends of arrays that `old` lacks. The release ignores those."""
    if isinstance(new, list) and isinstance(old, list):
        return [without_appended(one, other) for one, other in zip(new, old, strict=False)]
    return new


@pytest.mark.parametrize("name", MESSAGES)
def test_recorded_message_keeps_its_bytes_and_its_field_order(name):
    """A field may be renamed or appended. It may not move, change its type or disappear."""
    frame = bytes.fromhex(MESSAGES[name]["frame"])
    message, stream = decode_frame(frame)
    assert stream == frame[STREAM_BYTE]
    written, recorded = msgspec.msgpack.decode(encode_message(message)), msgspec.msgpack.decode(frame[HEADER_BYTES:])
    assert msgspec.msgpack.encode(without_appended(written, recorded)) == frame[HEADER_BYTES:]
    places = {(place.rpartition(".")[0], field): place for place, field in field_names(message).items()}
    for place, field in MESSAGES[name]["fields"].items():
        assert places.get((place.rpartition(".")[0], field), place) == place, f"{field} has moved"


def test_the_words_by_which_releases_recognise_a_refusal_stay_and_are_documented():
    assert REFUSAL_PHRASES == (
        "belongs to cluster",
        "founded separately",
        "was set up for another cluster",
        "was dialed",
        "do both nodes have the same cluster secret?",
        "is a member with another data directory",
    )
    page = (Path(__file__).parents[2] / "docs/internals/format-peer.md").read_text()
    assert [phrase for phrase in REFUSAL_PHRASES if f"| `{phrase}` |" not in page] == []
