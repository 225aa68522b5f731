"""*Claims* decide which of several nodes with `take_over` may answer. The highest file `claims/NUMBER-RANDOM` wins.

A node uploads and then lists the claims. Its successor adds a claim and then lists the uploads. So either the node sees the
claim and acknowledges nothing, or the successor sees the upload. This needs only that a listing shows every complete upload.
All functions block, and raise `BackupError`.
"""

import re
import secrets
from typing import Final

from raftkv.backup.full.manifest import CLAIM_PATTERN
from raftkv.backup.stores.location import Location, reported
from raftkv.errors import BackupError, Fenced

DIRECTORY: Final = "claims"
CONTENT: Final = b"raftkv claim 1\n"
"""Only the name is read, so a torn claim is valid."""
_NAME: Final = re.compile(CLAIM_PATTERN)


def list_claims(root: Location) -> list[str]:
    """Return the claims, lowest first."""
    with reported(root, "list the claims in"):
        return sorted(filter(_NAME.match, root.child(DIRECTORY).names()))


def claim_above(highest: str) -> str:
    """Return a new name that is higher than `highest`, which may be empty."""
    return f"{int(highest.partition('-')[0] or 0) + 1:012}-{secrets.token_hex(8)}"


def write_claim(root: Location, claim: str) -> None:
    """Store `claim`, which fences the holders of all lower ones. Raises like `check_claim`."""
    directory = root.child(DIRECTORY)
    with reported(directory, "write to"), directory.create(claim) as file:
        file.write(CONTENT)
    check_claim(root, claim)


def check_claim(root: Location, claim: str) -> None:
    """Raise `Fenced` if there is a higher claim, and `BackupError` if `claim` itself is not listed."""
    found = list_claims(root)
    check_not_replaced(root, claim, max(found, default=""))
    if claim not in found:
        raise BackupError(
            f"{root} does not list this node's claim {claim}. If files were deleted, the node uploads its data again; "
            "restart it once `raftkv backup verify` succeeds"
        )


def check_not_replaced(root: Location, claim: str, highest: str) -> None:
    """Raise `Fenced` if `highest` is above `claim`."""
    if highest > claim:
        raise Fenced(f"this node is fenced, because another instance has taken over {root} (claim {highest})")


def delete_claims_below(root: Location, claim: str) -> None:
    """Delete the lower claims. Their holders stay fenced, because each needs to find its own."""
    directory = root.child(DIRECTORY)
    for name in list_claims(root):
        if name < claim:
            with reported(directory, "delete in"):
                directory.delete(name)
