"""The error for a malformed address shows the usual port of its setting."""

import pytest

from raftkv.errors import InvalidSettings
from raftkv.net.addresses import Address


@pytest.mark.parametrize(
    ("what", "port"),
    [
        ("--join", 7101),
        ("join in /etc/client/raftkv.toml", 7101),
        ("the address of client1", 7101),
        ("RAFTKV_ADVERTISE_CLIENT", 7001),
        ("admin", 7201),
    ],
)
def test_the_example_fits_the_setting(what, port):
    with pytest.raises(InvalidSettings, match=f":{port}$"):
        Address.parse("raftkv.internal", what=what)
