"""A parser for the reply of CLIENT LIST."""

from raftkv.kv.replies import Reply, Verbatim


def listed(reply: Reply) -> list[dict[str, str]]:
    """The fields of each line of CLIENT LIST."""
    assert isinstance(reply, Verbatim)
    return [dict(field.split("=", 1) for field in line.split(" ")) for line in reply.text.decode().splitlines()]
