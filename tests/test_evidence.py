"""The files that are kept of a failed check."""

import os

from tests.evidence import keep


def test_the_smallest_files_are_kept_and_the_others_listed(tmp_path):
    scratch, kept = tmp_path / "scratch", tmp_path / "kept"
    (scratch / "n1").mkdir(parents=True)
    (scratch / "n1/segment").write_bytes(bytes(100))
    (scratch / "n1/log").write_text("why")
    os.mkfifo(scratch / "pipe")
    keep(scratch, kept, limit_bytes=50)
    files = {path.relative_to(kept).as_posix(): path.read_text() for path in kept.rglob("*") if not path.is_dir()}
    assert files == {"n1/log": "why", "left-out.txt": "n1/segment: 100 bytes\n"}
