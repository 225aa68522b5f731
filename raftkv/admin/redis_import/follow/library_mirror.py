"""Makes the cluster's function libraries equal to the source's, in every group."""

from raftkv.admin.redis_import.follow.claim import Claim
from raftkv.admin.redis_import.follow.early_writes import own_transaction
from raftkv.admin.redis_import.source import Source
from raftkv.admin.transfer.destination import KEY_ERRORS, Destination
from raftkv.admin.transfer.libraries import sources_by_name
from raftkv.admin.transfer.write_commands import Words
from raftkv.client import Client
from raftkv.support.slots import HOME


def libraries_of(group: Client[bytes]) -> dict[bytes, bytes]:
    """Return the code of a group's libraries by name. The request is repeated after a failover."""
    [reply] = Destination(group).read([("FUNCTION", "LIST", "WITHCODE")])
    if isinstance(reply, KEY_ERRORS):
        raise reply
    return sources_by_name(reply)


def copy_libraries(source: Source, client: Client[bytes], claim: Claim) -> dict[bytes, str]:
    """Copy and delete libraries. Return the names of those that still differ, with the reasons."""
    wanted = source.libraries(source.call("FUNCTION", "LIST"))
    failed = {}
    for group_name, group in client.groups().items():
        found = libraries_of(group)
        # All deletions come first, because a function may have moved to another library.
        steps = [(name, b"DELETE", name) for name, code in found.items() if wanted.get(name) != code]
        steps += [(name, b"LOAD", code) for name, code in wanted.items() if found.get(name) != code]
        for name, *words in steps:
            claim.check_all()
            guards: list[Words] = [claim.guard] if group_name == HOME else []
            [outcome] = Destination(group).pipeline([own_transaction([*guards, (b"FUNCTION", *words)])])
            reply = outcome[-1] if isinstance(outcome, list) else outcome
            if isinstance(reply, KEY_ERRORS):
                failed[name] = str(reply)
    return failed
