"""The error replies of administrative commands."""

from collections.abc import Iterator
from contextlib import contextmanager

from raftkv.errors import InvalidRequest, InvalidSettings, Refused
from raftkv.kv.replies import fail


@contextmanager
def refusals() -> Iterator[None]:
    """Turn the exceptions of an administrative operation into error replies."""
    try:
        yield
    except (InvalidRequest, InvalidSettings) as error:
        fail(str(error))
    except Refused as error:
        fail(str(error), code="CLUSTERDOWN")
