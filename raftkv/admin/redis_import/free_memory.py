"""How many bytes of replies a source can buffer without evicting a key or closing the connection."""

import re
import sys
from typing import Final

from raftkv.admin.redis_import.page_sizes import PAGE_BYTES

LIMIT_REQUESTS: Final = (("CONFIG", "GET", "client-output-buffer-limit"), ("CONFIG", "GET", "maxmemory-clients"))


def free_bytes(info: object, client_limits: bytes) -> int:
    """Return that number, from the reply to INFO memory and the joined words of the replies to `LIMIT_REQUESTS`.

    It is at least one page, because a full cache or a source that denies INFO must be read too.
    """
    text = info if isinstance(info, bytes) else b""
    maximum = re.search(rb"(?m)^maxmemory:(\d{1,20})", text)
    used = re.search(rb"(?m)^used_memory:(\d{1,20})", text)
    if maximum is None or used is None:
        return PAGE_BYTES
    maxmemory = int(maximum[1])
    limits = []
    if output := re.search(rb"normal (\d{1,20})", client_limits):
        limits.append(int(output[1]))
    if clients := re.search(rb"maxmemory-clients (\d{1,20})(%?)", client_limits):
        limits.append(maxmemory * int(clients[1]) // 100 if clients[2] else int(clients[1]))
    free = maxmemory - int(used[1]) if maxmemory else sys.maxsize
    return max(min([free, *filter(None, limits)]), PAGE_BYTES)  # 0 means no limit
