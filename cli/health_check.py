"""The health check of a container: ``python -m raftkv_cli.health_check URL`` fails unless its node answers with 200."""

import ssl
import sys
import urllib.error
import urllib.request

TIMEOUT_SECONDS = 10.0


def read_own_page(url: str, timeout_s: float = TIMEOUT_SECONDS) -> bytes:
    """Return a page of the admin port on loopback, which the certificate need not cover, or raise `OSError`."""
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    tls.check_hostname, tls.verify_mode = False, ssl.CERT_NONE
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}), urllib.request.HTTPSHandler(context=tls))
    with opener.open(url, timeout=timeout_s) as reply:
        return bytes(reply.read())


if __name__ == "__main__":
    try:
        read_own_page(sys.argv[1])
    except OSError as error:
        sys.exit(error.read().decode() if isinstance(error, urllib.error.HTTPError) else str(error))
