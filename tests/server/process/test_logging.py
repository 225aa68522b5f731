"""The node's log: where it goes, and that it cannot stop a node."""

import errno
import io
import json
import os
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest
import structlog

from raftkv.server.config.settings import Address, NodeSettings
from raftkv.server.process.logging import configure_logging


class Broken(io.StringIO):
    """A file that fails while `error` is set."""

    error: OSError | None = None

    def write(self, text: str) -> int:
        if self.error is not None:
            raise self.error
        return super().write(text)


@pytest.fixture
def broken(monkeypatch: pytest.MonkeyPatch) -> Iterator[Broken]:
    """Standard error of a node that logs JSON."""
    file = Broken()
    monkeypatch.setattr(sys, "stderr", file)
    anywhere = Address("127.0.0.1", 1)
    configure_logging(
        NodeSettings(name="n1", data_dir=Path("data"), client=anywhere, peer=anywhere, private=True, log_format="json")
    )
    yield file
    structlog.reset_defaults()


@pytest.mark.parametrize(
    "error", [BrokenPipeError(errno.EPIPE, "Broken pipe"), OSError(errno.ENOSPC, "No space left on device")]
)
def test_a_log_that_cannot_be_written_stops_nobody(broken: Broken, error: OSError) -> None:
    """Lines are dropped while the output has no reader or no space, and logging resumes afterwards."""
    events = structlog.get_logger("raftkv").bind(node="n1")
    broken.error = error
    for level in ("debug", "info", "warning", "error", "critical"):
        getattr(events, level)("lost")
    broken.error = None
    events.info("kept")
    [line] = broken.getvalue().splitlines()
    assert json.loads(line)["event"] == "kept"


@pytest.mark.long
@pytest.mark.skipif(sys.platform == "win32", reason="pipes cannot be asked there")
def test_a_log_that_nobody_reads_for_a_while_holds_up_nobody(monkeypatch: pytest.MonkeyPatch) -> None:
    """A pipe holds so much and no more. What comes then is lost, and what comes when it is read again is written."""
    reading, writing = os.pipe()
    with open(reading, encoding="utf-8") as reader, open(writing, "w", encoding="utf-8") as writer:
        monkeypatch.setattr(sys, "stderr", writer)
        anywhere = Address("127.0.0.1", 1)
        configure_logging(
            NodeSettings(
                name="n1", data_dir=Path("data"), client=anywhere, peer=anywhere, private=True, log_format="json"
            )
        )
        events = structlog.get_logger("raftkv")
        for number in range(2_000):
            events.info("much", number=number, text="x" * (100 if number < 100 else 9_000))
        numbers = [json.loads(reader.readline())["number"] for _ in range(100)]
        events.info("kept")
        structlog.reset_defaults()
        writer.close()
        assert numbers == list(range(100))
        assert json.loads(reader.readlines()[-1])["event"] == "kept"
