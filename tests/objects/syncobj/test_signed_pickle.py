"""Signatures on journal records."""

import pytest

from raftkv.objects.machine.journal import START, Journal
from raftkv.objects.syncobj.signed_pickle import Signer
from tests.objects.conftest import node_at


@pytest.mark.long
def test_unsigned_records_are_skipped() -> None:
    """Not even their names are read: neither in the one field of an entry, nor in the fields that older entries have."""
    with node_at(None) as node:
        own, other = Journal(node, "sealed", Signer(b"ours")), Journal(node, "sealed", Signer(b"theirs"))
        own.append({"1:1": b"true"}, 10)
        other.append({"2:1": b"forged"}, 10)
        node.client.xadd("sealed", {"3:1": bytes(32) + b"forged"})
        own.append({"1:2": b"true, too"}, 10)
        found = own.read(START, 10, 0)
    assert found is not None
    assert [records for _, records in found] == [{"1:1": b"true"}, {}, {}, {"1:2": b"true, too"}], found


def test_signed_record_is_valid_only_in_its_own_field() -> None:
    with node_at(None) as node:
        own = Journal(node, "sealed", Signer(b"ours"))
        own.append({"1:1": b"true"}, 10)
        [(_, fields)] = node.client.xrange("sealed")
        node.client.xadd("sealed", {"x": next(iter(fields.values()))})
        found = own.read(START, 10, 0)
    assert found is not None
    assert [records for _, records in found] == [{"1:1": b"true"}, {}]
