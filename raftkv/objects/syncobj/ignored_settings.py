"""Warns about node settings that were given to `SyncObjConf`, where they have no effect.

PySyncObj accepts any keyword, and subclasses pass their own through it. So nothing is refused, and other unknown names
are not reported. Values are never logged, because they may hold passwords.
"""

from collections.abc import Iterable
from dataclasses import fields
from typing import Final

from raftkv.server.config.settings import Limits, NodeSettings, Tuning
from raftkv.support.events import event_logger

_BACKUP_ADVICE: Final = (
    "a SyncObj makes and restores no backups by itself; set clientAddress, and run `raftkv backup create` "
    "regularly. See 'Backups' in docs/guides/pysyncobj.md"
)
_ADVICE: Final = "SyncObjConf has no such option; help(SyncObjConf) lists those that raftkv adds"

_events = event_logger()


def warn_of_node_settings(unknown_options: Iterable[str]) -> None:
    """Log a warning for each option that names a setting of a node."""
    settings = {_normalized(field.name) for kind in (NodeSettings, Tuning, Limits) for field in fields(kind)}
    for option in unknown_options:
        name = _normalized(option)
        if name in settings:
            advice = _BACKUP_ADVICE if name.startswith(("backup", "restoreifempty")) else _ADVICE
            _events.warning("syncobj_setting_ignored", setting=option, advice=advice)


def _normalized(name: str) -> str:
    """Return one spelling for `backup_key`, `backupKey` and `backup_key_file`."""
    return name.replace("_", "").lower().removesuffix("file")
