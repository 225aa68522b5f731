"""Shows the keys of a replicated dict that are not strings."""

from raftkv.errors import InvalidRequest


def typed_key(field: bytes) -> str | None:
    """Return the key that the hash field `field` encodes, as Python writes it; None for text or other binary data."""
    if not field.startswith(b"\xff"):
        return None
    from raftkv.objects.dict_keys import to_key  # imported here, so that a plain `get` starts sooner

    try:
        return repr(to_key(field))
    except InvalidRequest:
        return None
