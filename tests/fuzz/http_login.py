"""Fuzzes the reading of HTTP Basic credentials on the admin port. An input is the value of the header."""

import base64

from raftkv.server.admin_port import http
from tests.fuzz.checks import bounded, expect
from tests.fuzz.target import Target


def login(value):
    """Return the login of a request whose Authorization header is `value`."""
    return http.login_of(b"GET / HTTP/1.1\r\nAuthorization: %b\r\n\r\n" % value, "client")


def run(data):
    """Check that no header raises, and that any password arrives unchanged."""
    bounded(data, lambda: login(data), steps=500, peak_bytes=20_000 + 20 * len(data))
    found = login(b"Basic " + base64.b64encode(b"ann:" + data))
    expect(found == http.Login(b"ann", data, "client"), "a password has changed")


def seeds():
    """Return a login, one for the default user, and another scheme."""
    return [b"Basic " + base64.b64encode(b"ann:pass:word"), b"basic  OnB3 ", b"Bearer token"]


TARGET = Target("http_login", run, seeds)
