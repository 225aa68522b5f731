"""The version that the gate demands for a command can decode it, in every database and inside every other command."""

import pytest

from raftkv.kv.commands.table import decode_applied, encode_commands, needed_version, parse_request
from raftkv.kv.replies import CommandError
from raftkv.kv.versions import FIRST_VERSION
from tests.node.router.requests_at_limits import NAMES, forms_of

ONCE = [b"RAFTKV.ONCE", b"ab" * 16, b"1", b"0"]


def enclosed(request, database):
    """Yield `request` in a transaction, in a session and in both, as far as it is allowed there."""
    transaction = [b"RAFTKV.EXEC", b"0", b"%d" % len(request), *request]
    for outer in (transaction, [*ONCE, *request], [*ONCE, *transaction]):
        try:
            command = parse_request(outer, database=database)
        except CommandError:
            continue
        if getattr(command, "refusal", None) is None:
            yield command


@pytest.mark.long
def test_the_needed_version_decodes_every_command():
    """Otherwise every replica would reject the session batch that holds it, with the writes of other clients."""
    newer = 0
    for request in (form for name in NAMES for form in forms_of(name)):
        for database in (0, 5):
            command = parse_request(request, database=database)
            needed = needed_version(command)
            if type(command).__struct_config__.tag is not None:  # the others never enter the log
                assert decode_applied(encode_commands([command]), needed) is not None, (database, request)
                assert all(needed_version(one) >= needed for one in enclosed(request, database)), (database, request)
                newer += needed > FIRST_VERSION
    assert newer
