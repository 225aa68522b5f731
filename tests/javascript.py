"""Finds the npm packages of the tests, through NODE_PATH."""

import os
import shutil

import pytest

from tests.waiting import run_program


def require_package(name):
    """Skip the test unless Node.js finds the package. With REQUIRE_NODE_PACKAGES, as in CI, fail instead."""
    if shutil.which("node") and not run_program(["node", "-e", f"require.resolve('{name}')"], check=False).returncode:
        return
    end = pytest.fail if os.environ.get("REQUIRE_NODE_PACKAGES") else pytest.skip
    end(f"the npm package {name} is not in NODE_PATH")
