"""Detect the build options of the Python interpreter, which affect server speed (see docs/performance.md).

Profile-guided optimisation (PGO) tunes the interpreter for a training workload, and link-time optimisation (LTO)
optimises across source files. A build from source enables neither by default.
"""

import re

OPTIONS = {"PGO": "--enable-optimizations", "LTO": "--with-lto"}
"""The `configure` option that enables each optimisation."""
DISTRIBUTION_PREFIX = "--prefix=/usr'"
"""Marks a Linux distribution's interpreter. Debian's and Ubuntu's have PGO and LTO, but report the arguments of a
different build that has neither."""
ADVICE = "this Python was built without PGO, which makes raftkv slower; see docs/performance.md"


def optimizations(arguments: str | None) -> list[str] | None:
    """Return which of PGO and LTO the `configure` `arguments` enable.

    Return None if the arguments are inconclusive or absent, as on Windows.
    """
    if not arguments:
        return None
    found = [name for name, option in OPTIONS.items() if re.search(f"{option}(?!=no)", arguments)]
    return None if not found and DISTRIBUTION_PREFIX in arguments else found


def named(version: str, found: list[str] | None) -> str:
    """Describe an interpreter for a report. `found` is the result of `optimizations`."""
    built = "build options unknown" if found is None else " and ".join(found) or "neither PGO nor LTO"
    return f"Python {version} ({built})"
