"""Connects to the source of an import, and checks that its clock agrees with the cluster's."""

import os
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from typing import Final

from raftkv.admin.redis_import.connection import SourceConnection
from raftkv.admin.redis_import.source import Source
from raftkv.admin.transfer.destination import Destination
from raftkv.admin.transfer.report import ImportStopped
from raftkv.client import Client
from raftkv.client.direct import Unreachable
from raftkv.client.url import Settings
from raftkv.errors import ReplyError
from raftkv.support.text.terminal import printable

_MAX_CLOCK_DIFFERENCE_S: Final = 60


@contextmanager
def open_source(settings: Settings, timeout_s: float) -> Iterator[Source]:
    """Connect and log in to the source. Raises `ImportStopped`."""
    address = str(settings.addresses[0])
    with ExitStack() as stack:
        try:
            source = Source(stack.enter_context(SourceConnection(settings, timeout_s)))
            source.log_in()
        except Unreachable as error:
            hint = "" if settings.tls else "; if it uses TLS, write rediss://"
            if os.path.exists(host := settings.addresses[0].host):
                hint = f"; if you mean the file or directory, write ./{host}"
            reason = str(error).replace("the cluster's CA with tls_ca or --tls-ca", "its CA with --source-tls-ca")
            raise ImportStopped(printable(f"the source does not answer ({reason}){hint}")) from error
        except ReplyError as error:
            hint = "; give --source-password-file" if error.code == "NOAUTH" else ""
            raise ImportStopped(printable(f"the source at {address} refused ({error}){hint}")) from error
        yield source


def check_clocks(source: Source, client: Client[bytes]) -> int:
    """Check that the cluster answers, and return the clocks' difference in seconds. Expiry times are absolute."""
    pong, cluster_time = Destination(client).pipeline([("PING",), ("TIME",)])
    source_time = source.optional("TIME")
    if isinstance(pong, ReplyError) and pong.code == "NOAUTH":
        raise pong
    if source_time is not None and isinstance(cluster_time, list):
        difference_s = abs(int(source_time[0]) - int(cluster_time[0]))
        if difference_s > _MAX_CLOCK_DIFFERENCE_S:
            raise ImportStopped(
                f"the clocks of the source and the cluster differ by {difference_s} s, which would change every TTL; "
                f"the limit is {_MAX_CLOCK_DIFFERENCE_S} s"
            )
        return difference_s
    return 0
