"""Loads a time zone from the package tzdata, unless the system's files are newer. `zoneinfo` always prefers those."""

import functools
import zoneinfo
from contextlib import suppress
from importlib.resources import files
from pathlib import Path

import tzdata  # type: ignore[import-untyped]


@functools.lru_cache(maxsize=1024)
def newest_zone(name: str) -> zoneinfo.ZoneInfo:
    """Return the zone `name`. Raises like `zoneinfo.ZoneInfo`."""
    package = files(tzdata)
    if name not in package.joinpath("zones").read_text().split() or _system_version(name) > tzdata.IANA_VERSION:
        return zoneinfo.ZoneInfo(name)
    with package.joinpath("zoneinfo", *name.split("/")).open("rb") as file:
        return zoneinfo.ZoneInfo.from_file(file, key=name)


def _system_version(name: str) -> str:
    """Return the release, such as 2025b, of the system's file for the zone `name`, or "" if it is unknown."""
    directory = next((Path(each) for each in zoneinfo.TZPATH if Path(each, name).is_file()), None)
    for path in (directory / "tzdata.zi", directory / "+VERSION") if directory else ():
        with suppress(OSError), path.open(encoding="ascii", errors="replace") as file:
            if (version := file.readline().removeprefix("# version").strip())[:4].isdigit():
                return version
    return ""
