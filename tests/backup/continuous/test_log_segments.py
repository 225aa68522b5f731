"""The file of a log segment, and the recording of format 1."""

from pathlib import Path

import pytest

from raftkv.backup.continuous import log_segments
from raftkv.backup.continuous.catalog import Catalog
from raftkv.backup.continuous.log_segments import (
    ROOT,
    Content,
    DamagedLogSegment,
    Keys,
    LogSegmentCodec,
    OtherKey,
    Point,
    TornLogSegment,
    new_segment,
)
from raftkv.backup.history.protocol import Place
from raftkv.backup.history.spans import Record
from raftkv.backup.restore.replay import Replay
from raftkv.backup.stores.location import locate
from raftkv.errors import BackupError
from tests.backup.samples import PASSPHRASE
from tests.kv.driver import Driver, empty_store

CONTENT = Content(Point(4, 100, b"a" * 16), 0, [Record(5, 1, 1, b"value", 200, b"b" * 16)])
SEGMENT = new_segment(ROOT, CONTENT)


def test_a_short_file_is_torn_and_a_changed_one_is_not():
    codec = LogSegmentCodec("log", Keys(None))
    data = codec.encode(SEGMENT, CONTENT)
    assert codec.decode(SEGMENT, data) == CONTENT
    for at in range(len(data)):
        with pytest.raises(TornLogSegment):
            codec.decode(SEGMENT, data[:at])
        with pytest.raises(DamagedLogSegment) as caught:
            codec.decode(SEGMENT, data[:at] + bytes([data[at] ^ 0x80]) + data[at + 1 :])
        assert caught.type is DamagedLogSegment


def test_a_segment_does_not_pass_for_another():
    data = LogSegmentCodec("log", Keys(None)).encode(SEGMENT, CONTENT)
    for log, segment in ("other", SEGMENT), ("log", SEGMENT._replace(parent="1" * 16)):
        with pytest.raises(DamagedLogSegment):
            LogSegmentCodec(log, Keys(None)).decode(segment, data)
    with pytest.raises(OtherKey):
        LogSegmentCodec("log", Keys(PASSPHRASE)).decode(SEGMENT, data)


def test_a_newer_format_is_not_taken_for_damage(monkeypatch):
    with monkeypatch.context() as patch:
        patch.setattr(log_segments, "FORMAT_VERSION", 2)
        data = LogSegmentCodec("log", Keys(None)).encode(SEGMENT, CONTENT)
    with pytest.raises(BackupError, match="upgrade") as caught:
        LogSegmentCodec("log", Keys(None)).decode(SEGMENT, data)
    assert caught.type is BackupError


@pytest.mark.long
def test_no_nonce_is_used_twice_with_one_key():
    codecs = [LogSegmentCodec("log", Keys(PASSPHRASE)), LogSegmentCodec("log", Keys(PASSPHRASE))]
    assert len({codec.encode(SEGMENT, CONTENT)[-32:] for codec in codecs * 2}) == 4


@pytest.mark.long
def test_the_recording_of_format_1_is_restored():
    """Release 0.8.0 wrote it, in two runs with `restore_if_empty` that each appended to a list. Never record it again."""
    catalog = Catalog(locate(str(Path(__file__).parent / "format-1")), PASSPHRASE)
    [log] = catalog.choose()
    for moment, runs in (None, [b"first", b"second"]), (Place(log.ancestors[0].index), [b"first"]):
        replay, store = Replay(catalog, log, moment), empty_store()
        replay.load(store)
        assert replay.plan.segments
        assert Driver(store).read("LRANGE runs 0 -1") == runs
