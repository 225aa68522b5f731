"""Mutants of the rules by which a stopping node closes connections."""

from functools import partial

import pytest

from raftkv.node.router.connection import Connection
from tests.mutants.mutant import Checks
from tests.mutants.registry import plant
from tests.router import test_stopping


@plant(
    "shutdown-drains",
    by=Checks((partial(test_stopping.test_raftkvs_clients_keep_their_definite_error, "RAFTKV.SHARDS", "INCR n"),)),
)
def a_stopping_node_disconnects_raftkvs_clients(patch: pytest.MonkeyPatch) -> None:
    """They cannot know that their write did not happen."""
    patch.setattr(Connection, "may_be_native", False)
