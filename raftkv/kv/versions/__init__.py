"""Machine versions, and what the older ones do differently.

Old logs must replay byte for byte, and a cluster stays at its version until all members are upgraded. So the rules of
a released version are frozen, and are kept here. Other code asks a rules object instead of comparing version
numbers.

    numbers            the version numbers
    rules              `Rules`: what applying an entry does differently at each version

Up to version 4:
    v4_names           the limit on keys, fields and members

Version 1:
    v1_rules           its limits, budget and error texts
    v1_sizes           the sizes of requests and transactions

The commands depend on this package, so the rules that know commands are above it: `kv.request_rules`,
`kv.scripts.v1_scripts`, and the modules that `kv.commands` lists for version 1.
"""

from raftkv.kv.versions.numbers import FIRST_VERSION, MACHINE_VERSION

__all__ = ["FIRST_VERSION", "MACHINE_VERSION"]
