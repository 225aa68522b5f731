"""Runs a query at the first node that can answer it. Each node has its own history, so one may have what another lacks."""

import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from typing import Final

from msgspec.structs import replace

from raftkv.backup.history.moments import localized
from raftkv.backup.history.protocol import Cursor, Field, ListWrites, Moment, Page, ReadHash, Request, Time
from raftkv.client.direct import DirectConnection, Unreachable
from raftkv.client.url import Address, Settings
from raftkv.errors import InvalidRequest, RaftkvError, ReplyError, Unavailable
from raftkv.support import polling

_PAUSE_S: Final = 0.2
_TEMPORARY: Final = ("CLUSTERDOWN", "OVERLOADED")


def fixed(moment: Moment) -> Callable[[], Moment]:
    """Return a function that names `moment` at any later time, for nodes that are asked in turn. An age grows."""
    if not isinstance(moment, Time) or not moment.ago:
        return lambda: moment
    age_ms, began_s = moment.ms, time.monotonic()
    return lambda: Time(age_ms + int(1000 * (time.monotonic() - began_s)), ago=True)


def fixed_request[Asked: Request](request: Asked) -> Callable[[], Asked]:
    """Like `fixed`, for the moment of `request`."""
    field = "since" if isinstance(request, ListWrites) else "moment"
    if getattr(request, field) == Time(0, ago=True):  # `now` includes the last write even if a node's clock is behind
        return lambda: request
    moment = fixed(getattr(request, field))
    return lambda: replace(request, **{field: moment()})


def ask_nodes[Result](
    settings: Settings,
    request: Request,
    consume: Callable[[Iterator[Page]], Result],
    *,
    timeout_s: float,
    stale: bool = False,
    order: Callable[[tuple[Address, ...]], Iterable[Address]] = iter,
) -> Result:
    """Return what `consume` makes of the pages of `request`. It is called again for each node that is tried.

    Raises:
        Unavailable: no node of `settings` could answer; the message has each one's reason.
        ReplyError: a node refused, for example because the user lacks the permission.
    """
    end_s = time.monotonic() + timeout_s
    request_now = fixed_request(request)
    while True:
        reasons, worth_waiting = [], False
        for address in map(str, order(settings.addresses)):
            try:
                with DirectConnection(address, timeout_s=timeout_s, tls=settings.tls) as connection:
                    if settings.password is not None:
                        connection.call("AUTH", settings.username, settings.password)
                    if settings.db and isinstance(request, ReadHash):
                        connection.call("SELECT", settings.db)
                    return consume(Cursor(request_now(), stale=stale).pages(connection.call))
            except Unreachable as error:
                reasons.append(str(error))
            except ReplyError as error:
                if error.code not in ("ERR", *_TEMPORARY):
                    raise
                reasons.append(f"{address}: {error}")
                worth_waiting |= error.code in _TEMPORARY
            except (InvalidRequest, Unavailable) as error:
                reasons.append(f"{address}: {localized(str(error))}")
        if not worth_waiting or time.monotonic() >= end_s:
            raise Unavailable("; ".join(reasons))
        polling.sleep(_PAUSE_S)


def fields_in(pages: Iterable[Page]) -> dict[bytes, bytes]:
    """Return the fields in the answer to a `ReadHash`."""
    return {item.name: item.value for page in pages for item in page.items if isinstance(item, Field)}


def read_hash_elsewhere(
    settings: Settings, request: ReadHash, error: RaftkvError, timeout_s: float
) -> dict[bytes, bytes]:
    """Ask all nodes of a client whose usual node has failed with `error`. Raise that if none can answer. It blocks."""
    if len(settings.addresses) > 1:
        with suppress(Unavailable):
            return ask_nodes(settings, request, fields_in, timeout_s=timeout_s)
    raise error
