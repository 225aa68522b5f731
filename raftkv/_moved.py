"""Import paths of earlier releases. Programs and stored pickles may name them, so each one still imports its module's successor."""

from __future__ import annotations

import sys
from collections.abc import Sequence
from importlib import import_module
from importlib.machinery import ModuleSpec
from types import ModuleType
from typing import Final

MOVED: Final = {
    "raftkv.client.call": "raftkv.client.retry",
    "raftkv.client.conversation": "raftkv.client.dedicated_protocol",
    "raftkv.client.core": "raftkv.client.protocol",
    "raftkv.client.hashes": "raftkv.client.commands.hashes",
    "raftkv.client.keys": "raftkv.client.commands.generic",
    "raftkv.client.lists": "raftkv.client.commands.lists",
    "raftkv.client.policies": "raftkv.client.load_balancing",
    "raftkv.client.queue": "raftkv.client.pipeline",
    "raftkv.client.routes": "raftkv.client.topology",
    "raftkv.client.server": "raftkv.client.commands.server",
    "raftkv.client.sets": "raftkv.client.commands.sets",
    "raftkv.client.sorted_sets": "raftkv.client.commands.sorted_sets",
    "raftkv.client.streams": "raftkv.client.commands.streams",
    "raftkv.client.strings": "raftkv.client.commands.strings",
    "raftkv.client.verbatim": "raftkv.client.raw_replies",
    "raftkv.client.view": "raftkv.client.options",
    "raftkv.kv.versions.known_scripts": "raftkv.kv.commands.known_scripts",
    "raftkv.kv.versions.lock_scripts": "raftkv.kv.commands.lock_scripts",
    "raftkv.kv.versions.requests": "raftkv.kv.request_rules",
    "raftkv.kv.versions.v1_admission": "raftkv.kv.commands.v1_admission",
    "raftkv.kv.versions.v1_scripts": "raftkv.kv.scripts.v1_scripts",
    "raftkv.links": "raftkv.testing.fault_proxy",
    "raftkv.objects.at_exit": "raftkv.embedded.at_exit",
    "raftkv.objects.internal_handle": "raftkv.embedded.internal_handle",
    "raftkv.objects.json_values": "raftkv.objects.values.json_values",
    "raftkv.objects.launcher": "raftkv.embedded.launcher",
    "raftkv.objects.listener": "raftkv.embedded.listener",
    "raftkv.objects.local_client": "raftkv.embedded.local_client",
    "raftkv.objects.node": "raftkv.embedded.node",
    "raftkv.objects.node_file": "raftkv.embedded.node_file",
    "raftkv.objects.origins": "raftkv.objects.values.origins",
    "raftkv.objects.ownership": "raftkv.embedded.ownership",
    "raftkv.objects.places": "raftkv.embedded.places",
    "raftkv.objects.pydantic_values": "raftkv.objects.values.pydantic_values",
    "raftkv.objects.read_cache": "raftkv.embedded.read_cache",
    "raftkv.objects.record_fields": "raftkv.objects.values.record_fields",
    "raftkv.objects.refusals": "raftkv.objects.values.refusals",
    "raftkv.objects.rerun": "raftkv.embedded.rerun",
    "raftkv.objects.round_trip": "raftkv.objects.values.round_trip",
    "raftkv.objects.run": "raftkv.embedded.run",
    "raftkv.objects.shared_run": "raftkv.embedded.shared_run",
    "raftkv.objects.syncobj.requests": "raftkv.objects.syncobj.admin_protocol",
    "raftkv.objects.syncobj.sealed": "raftkv.objects.syncobj.signed_pickle",
    "raftkv.objects.tagged_json": "raftkv.objects.values.tagged_json",
    "raftkv.objects.time_zones": "raftkv.objects.values.time_zones",
    "raftkv.objects.unknown_fields": "raftkv.objects.values.unknown_fields",
    "raftkv.objects.value_parts": "raftkv.objects.values.value_parts",
    "raftkv.recover": "raftkv.recovery.force_new_cluster",
    "raftkv.repair": "raftkv.recovery.log_repair",
    "raftkv.server.backup_export": "raftkv.server.backup.export",
    "raftkv.server.backup_log": "raftkv.server.backup.uploader",
    "raftkv.server.backup_schedule": "raftkv.server.backup.schedule",
    "raftkv.server.backup_upkeep": "raftkv.server.backup.upkeep",
    "raftkv.server.data_directory": "raftkv.server.startup.data_directory",
    "raftkv.server.default_ports": "raftkv.server.startup.default_ports",
    "raftkv.server.existing_cluster": "raftkv.server.startup.existing_cluster",
    "raftkv.server.first_start": "raftkv.server.startup.first_start",
    "raftkv.server.founding": "raftkv.server.startup.founding",
    "raftkv.server.growth_commands": "raftkv.server.split_commands",
    "raftkv.server.join": "raftkv.server.startup.join",
    "raftkv.server.moving": "raftkv.server.startup.moving",
    "raftkv.server.preflight": "raftkv.server.startup.preflight",
    "raftkv.server.referral": "raftkv.server.startup.referral",
    "raftkv.server.restore_guard": "raftkv.server.startup.restore_guard",
    "raftkv.storage.history": "raftkv.storage.start_record",
}


class AliasImporter:
    """A finder and loader for `sys.meta_path` that serves the paths in `MOVED`."""

    def find_spec(
        self, name: str, path: Sequence[str] | None = None, target: ModuleType | None = None
    ) -> ModuleSpec | None:
        """A spec for an old path; None for every other module."""
        return ModuleSpec(name, self) if name in MOVED else None  # type: ignore[arg-type]  # importlib.abc is slow to import

    def create_module(self, spec: ModuleSpec) -> None:
        """Use a default module as a placeholder."""

    def exec_module(self, module: ModuleType) -> None:
        """Replace the placeholder with the module at the new path."""
        sys.modules[module.__name__] = import_module(MOVED[module.__name__])


sys.meta_path.append(AliasImporter())
