"""Mutants of the path that sets many fields of a hash in bulk."""

from functools import partial

from raftkv.kv.keyspace import Changes
from tests.kv.test_bulk_fields import test_the_bulk_path_changes_nothing as changes_nothing
from tests.mutants.mutant import Checks
from tests.mutants.registry import plant

_CASES = ("long old value", "long name", "written before")


@plant("same-cost-on-every-path", by=Checks(tuple(partial(changes_nothing, case) for case in _CASES)))
def all_fields_are_set_in_bulk(patch):
    """The bulk path is taken even if a field costs steps, or its stored row is outdated."""

    def put_fields(changes, collection, rows):
        collection.count += [*map(changes._rows.get, rows)].count(None)
        changes.rows.update(rows)
        return True

    patch.setattr(Changes, "try_put_fields", put_fields)
