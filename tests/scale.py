"""How many random examples a test draws. `make test` draws a fifth of them, and `TEST_SCALE=1` all, as in `make torture`."""

import os

SCALE = float(os.environ.get("TEST_SCALE") or 0.2)


def scaled(count):
    """The share of `count` examples that this run draws, at least one."""
    return max(1, round(count * SCALE))
