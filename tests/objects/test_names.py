"""The package's public names, including those imported lazily."""

import pytest

import raftkv


def test_every_public_name_is_there() -> None:
    """What `__all__` lists can be had, and is offered for completion."""
    assert set(raftkv.__all__) <= set(dir(raftkv))
    assert all(getattr(raftkv, name) for name in raftkv.__all__)


def test_a_name_that_is_none_is_an_attribute_error() -> None:
    """As with any module."""
    with pytest.raises(AttributeError, match="no attribute 'Knode'"):
        _ = raftkv.Knode  # type: ignore[attr-defined]
