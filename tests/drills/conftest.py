"""The fixtures of the drills."""

import sys
from contextlib import ExitStack

import pytest

from tests.compat.conftest import releases
from tests.drills.deployment import Deployment
from tests.javascript import require_package

__all__ = ["deployment", "releases"]


@pytest.fixture
def deployment(tmp_path, monkeypatch):
    """Provide the settings of three nodes, which have not started."""
    if sys.platform == "win32":
        pytest.skip("the workers do not run there")
    require_package("bullmq")
    with ExitStack() as stack:
        made = Deployment(tmp_path, stack)
        # Otherwise redis-py parses all of the system's CAs for each connection.
        monkeypatch.setenv("SSL_CERT_FILE", str(made.prod / "ca.crt"))
        yield made
