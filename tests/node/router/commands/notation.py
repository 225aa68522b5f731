"""A short notation for requests, and replies in the form in which a RESP2 client sees them."""

from raftkv.kv.replies import Reply, SetReply, Simple, Verbatim


def bare(reply: Reply) -> Reply:
    """A reply without what hiredis does not tell of it in RESP2: maps are arrays, texts and statuses inside arrays are strings."""
    if isinstance(reply, Verbatim):
        return reply.text
    if isinstance(reply, SetReply):
        return bare(reply.members)
    if isinstance(reply, list):
        return [item.text.encode() if isinstance(item, Simple) else bare(item) for item in reply]
    if isinstance(reply, dict):
        return bare([half for pair in reply.items() for half in pair])
    return reply


def requests(text: str) -> list[list[bytes]]:
    """The requests in `text`, which bars and line breaks part. An argument of two quotes is empty."""
    found = [one.split() for line in text.splitlines() for one in line.split("|")]
    return [[b"" if word == '""' else word.encode() for word in words] for words in found if words]
