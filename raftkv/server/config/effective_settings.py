"""Combines a node's own settings with those that its cluster has stored (`kv.cluster_settings`)."""

import hashlib
from copy import copy
from dataclasses import replace
from typing import Final

from raftkv.backup.full.encryption import check_passphrase, has_fingerprint
from raftkv.backup.stores.hashes import normal_forms
from raftkv.backup.stores.stored_location import resolve
from raftkv.codec.peer_messages import BackupSetup
from raftkv.errors import InvalidSettings
from raftkv.kv.cluster_settings import NO_SETTINGS, NUMBERS, ClusterSettings
from raftkv.server.config.settings import NodeSettings, Tuning, user_fields

MAX_TEXT: Final = 1_000


def backup_setup(own: NodeSettings) -> BackupSetup:
    """Return what the node reports of its own backup settings. Like `normal_forms`, it may block."""
    forms = () if own.backup_to is None else sorted(normal_forms(own.backup_to))
    hashes = tuple(hashlib.sha256(form.encode(errors="backslashreplace")).digest()[:8] for form in forms)
    return BackupSetup(hashes, backup_key_hash(own), bool(own.tuning.backup_log_ms))


def as_reason(text: str) -> str:
    """Return `text` as a peer accepts it. A path may hold undecodable bytes."""
    return text.encode(errors="replace").decode()[:MAX_TEXT]


def check_values(stored: ClusterSettings) -> None:
    """Raise `InvalidSettings` if a value is unknown, or out of the range that a settings file allows."""
    if len(stored.backup_to) > MAX_TEXT:
        raise InvalidSettings(f"backup_to has {len(stored.backup_to):,} characters; the limit is {MAX_TEXT:,}")
    bounds = {one.name: one.about for one in user_fields(Tuning) if one.name in NUMBERS}
    for name, value in stored.numbers.items():
        if name not in bounds:
            raise InvalidSettings(f"{name[:64]!r} is not a setting that this release stores in the cluster")
        low, high = bounds[name].minimum or 0, bounds[name].maximum or value
        if not low <= value <= high:
            raise InvalidSettings(f"{name} is {value}; it must be between {low} and {high}")


def tuning_in_effect(own: NodeSettings, stored: ClusterSettings) -> Tuning:
    """Return the node's numbers, overridden by the stored ones."""
    return replace(own.tuning, **{name: value for name, value in stored.numbers.items() if name in NUMBERS})


def in_effect(own: NodeSettings, stored: ClusterSettings) -> tuple[NodeSettings, str]:
    """Return the settings in force, and why the node cannot back up as `stored` demands, if so. It blocks."""
    if stored == NO_SETTINGS:
        return own, ""
    if own.reader:  # it never leads
        stored = ClusterSettings(stored.numbers)
    tuning, problem = tuning_in_effect(own, stored), ""
    try:
        where = resolve(stored.backup_to, own.backup_to) if stored.backup_to else own.backup_to
        if where is not None:
            _check_backups(own, stored, tuning)
    except InvalidSettings as error:
        where, problem = None, as_reason(f"{own.name} cannot make backups: {error}")
    settings = copy(own)  # `replace` would load the TLS files again
    vars(settings).update(backup_to=where, tuning=tuning if where else replace(tuning, backup_log_ms=None))
    return settings, problem


def _check_backups(own: NodeSettings, stored: ClusterSettings, tuning: Tuning) -> None:
    if tuning.backup_log_ms and not tuning.history_ms:
        raise InvalidSettings("backup_log_ms uploads from the history, which history_ms turns off")
    if own.backup_key is not None:
        check_passphrase(own.backup_key, what="its backup_key_file")
    if stored.key_fingerprint and not has_fingerprint(own.backup_key, stored.key_fingerprint):
        raise InvalidSettings("it lacks the passphrase that `raftkv config set backup_key_file` has named")


def backup_key_hash(settings: NodeSettings) -> bytes:
    """Return a hash by which nodes compare their passphrases; empty without one. Show it only to peers and admins."""
    return b"" if settings.backup_key is None else hashlib.sha256(b"backup key " + settings.backup_key).digest()[:4]
