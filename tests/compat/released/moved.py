"""Internal names that the tests of a release import, and that have moved since. Public names never belong here."""

import importlib.util
import pkgutil
import sys

import raftkv_cli

MOVED = {
    "0.1.0": {
        "raftkv.objects.comparing": "raftkv.objects.machine.state_diff",
        "raftkv.objects.gathering": "raftkv.objects.write_coalescing",
        "raftkv.objects.gathering:Gathering": "raftkv.objects.write_coalescing:WriteCoalescer",
        "raftkv.objects.journal": "raftkv.objects.machine.journal",
        "raftkv.objects.syncobj.admin:MOST_REQUESTS": "raftkv.objects.syncobj.admin:MAX_REQUESTS",
        "raftkv.objects:host": "raftkv.objects.machine.journal_follower",
        "raftkv.objects:machine_replica": "raftkv.objects.machine.proxy",
        "raftkv.storage:vanishing": "raftkv.storage.ephemeral_disk",
    },
    "0.2.0": {
        "raftkv.kv.scripts.requests:for_version_1": "raftkv.kv.scripts.v1_scripts:for_version_1",
        "raftkv.kv.state_machine:Applied:groups": "raftkv.kv.state_machine:Applied.session_batches",
        "raftkv.kv:v1_rules": "raftkv.kv.versions.v1_rules",
        "raftkv.router.commands.command": "raftkv.router.frontend.commands.command",
        "raftkv.storage.state.damaged": "raftkv.storage.damaged",
    },
    "0.7.0": {"raftkv.objects.machine:call_history": "raftkv.objects.machine.typed_snapshots.call_history"},
}
MOVED_SINCE_ALL = {
    "raftkv.node.assembly:Node": "raftkv.node.assembly:NodeAssembly",
    "raftkv_cli.redis_import.copier:_COLLECTIONS": "raftkv_cli.redis_import.keys:COLLECTIONS",
}


def provide(release, source):
    """Make the old names importable in this process. `source` is the directory with the release's packages."""
    for old, new in (MOVED_SINCE_ALL | MOVED.get(release, {})).items():
        owner, _, name = old.rpartition(":")
        if owner:
            setattr(pkgutil.resolve_name(owner), name, pkgutil.resolve_name(new))
        else:
            sys.modules[old] = importlib.import_module(new)
    if release == "0.1.0":  # its tests start and query today's nodes with these modules of its own
        raftkv_cli.__path__.append(str(source / "cli"))
        for module in ("raftkv.loopback", "raftkv.server.stop_signals"):
            spec = importlib.util.spec_from_file_location(module, source / f"{module.replace('.', '/')}.py")
            sys.modules[module] = importlib.util.module_from_spec(spec)
            spec.loader.exec_module(sys.modules[module])
