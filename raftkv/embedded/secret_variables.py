"""Refuses a secret in one of `raftkv node`'s variables, if an embedded node would run without that protection.

An embedded node reads no variable, because its program may also be the client of another cluster. Only the program
knows which cluster a variable is for.
"""

import os
from typing import Final

from raftkv.errors import InvalidSettings

VARIABLES: Final = {
    "password": ("RAFTKV_PASSWORD", "RAFTKV_PASSWORD_FILE"),
    "secret": ("RAFTKV_SECRET", "RAFTKV_SECRET_FILE"),
    "backup_key": ("RAFTKV_BACKUP_KEY", "RAFTKV_BACKUP_KEY_FILE"),
    "tls_key": ("RAFTKV_TLS_KEY",),
}
"""By the argument of `Node` that they could be mistaken for."""


def refuse_variables(argument: str, remedy: str = "") -> None:
    """Raise `InvalidSettings` if a variable for `argument` is set. `remedy` replaces the advice for a `Node`."""
    for variable in filter(os.environ.get, VARIABLES[argument]):
        remedy = remedy or f"pass {argument}, or {argument}=None if the variable is for another cluster"
        raise InvalidSettings(f"an embedded node does not read {variable}, and would run unprotected; {remedy}")
