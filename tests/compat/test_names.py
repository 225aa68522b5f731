"""The public names of the last release still exist, with the positions and the defaults of their parameters."""

import lzma

import pytest

from tests.compat.names import parameters, public_names
from tests.compat.recordings import DATA
from tests.compat.release import COMMITS


@pytest.mark.long
def test_no_public_name_of_the_last_release_is_gone():
    recorded = lzma.decompress((DATA / [*COMMITS][-1] / "names.txt.xz").read_bytes()).decode().splitlines()
    assert {"client commands.get(1: key)", "raftkv backup create --server", "setting data_dir"} <= set(recorded)
    assert sorted(set(recorded) - public_names()) == []


@pytest.mark.parametrize(
    ("changed", "is_compatible"),
    [
        (lambda key, ttl=1, added=None, *, wait=True: None, True),
        (lambda key=None, ttl=1, wait=True: None, True),
        (lambda name, ttl=1, *, wait=True: None, False),
        (lambda key, added=None, ttl=1, *, wait=True: None, False),
        (lambda key, ttl=2, *, wait=True: None, False),
        (lambda key, *, ttl=1, wait=True: None, False),
        (lambda key, ttl=1, *, wait: None, False),
    ],
)
def test_a_parameter_that_is_renamed_moved_or_given_another_default_loses_a_line(changed, is_compatible):
    before = set(parameters("set", lambda key, ttl=1, *, wait=True: None))
    assert (before <= set(parameters("set", changed))) == is_compatible
