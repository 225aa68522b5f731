"""Internal names that the tests of a release import, and that have moved since. Public names never belong here."""

import importlib.util
import pkgutil
import sys

import raftkv_cli
from raftkv.admin.cluster import Admin
from raftkv.server.peer_host import StartingHost
from raftkv.server.peer_transport import PeerNetwork
from raftkv_cli.commands import member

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
    "raftkv_cli.commands.leader:MARGIN_S": "raftkv.admin.completion:MARGIN_S",
    "raftkv_cli.commands.member:apply_change": "moved:apply_change",
    "raftkv_cli.commands.member_plan": "raftkv.admin.member_plan",
    "raftkv_cli.config.server_option:at_node": "raftkv.admin.servers:at_node",
    "raftkv_cli.data.checked_file": "raftkv.admin.transfer.checked_file",
    "raftkv_cli.data.formats": "raftkv.admin.transfer.formats",
    "raftkv_cli.data.loader": "raftkv.admin.transfer.loader",
    "raftkv_cli.data.snapshot": "raftkv.admin.transfer.snapshot",
    "raftkv_cli.history.fetch": "raftkv.admin.rewind.fetch",
    "raftkv_cli.history.saved": "raftkv.admin.rewind.saved",
    "raftkv_cli.history:plan": "raftkv.admin.rewind.plan",
    "raftkv_cli.history:quota": "raftkv.admin.rewind.quota",
    "raftkv_cli.history:rewind": "raftkv.admin.rewind.rewind",
    "raftkv_cli.queries": "moved",
    "raftkv_cli.redis_import.follow.advice": "raftkv.admin.redis_import.follow.advice",
    "raftkv_cli.redis_import.follow.console": "raftkv.admin.redis_import.follow.console",
    "raftkv_cli.redis_import.follow.follower": "raftkv.admin.redis_import.follow.follower",
    "raftkv_cli.redis_import.follow.live_source": "raftkv.admin.redis_import.follow.live_source",
    "raftkv_cli.redis_import.follow.run": "raftkv.admin.redis_import.follow.run",
    "raftkv_cli.redis_import.keys": "raftkv.admin.redis_import.keys",
    "raftkv_cli.redis_import.page_sizes": "raftkv.admin.redis_import.page_sizes",
    "raftkv_cli.redis_import.source": "raftkv.admin.redis_import.source",
    "raftkv_cli.redis_import:copier": "raftkv.admin.redis_import.copier",
    "raftkv.admin.redis_import.copier:_COLLECTIONS": "raftkv.admin.redis_import.keys:COLLECTIONS",
}


def cluster_status(servers, **options):
    """This function and the next two have become methods of `Admin`."""
    return Admin(servers).status(**options)


def leader_status(servers):
    return Admin(servers).leader_status()


def apply_change(before, steps, **options):
    member.run_change(Admin(""), before, steps, **options)


def _accept_callbacks_as_host():
    """Released tests dial a node with a `PeerNetwork` of their own, and give it three callbacks instead of a host."""
    create = PeerNetwork.__init__

    def create_with_host(network, info, secret, host, *callbacks, **options):
        if callbacks:
            on_message, host = host, StartingHost()
            host.on_message, host.on_connected, host.on_disconnected = on_message, *callbacks
        create(network, info, secret, host, **options)

    PeerNetwork.__init__ = create_with_host


def provide(release, source):
    """Make the old names importable in this process. `source` is the directory with the release's packages."""
    for old, new in (MOVED_SINCE_ALL | MOVED.get(release, {})).items():
        owner, _, name = old.rpartition(":")
        if owner:
            setattr(pkgutil.resolve_name(owner), name, pkgutil.resolve_name(new))
        else:
            sys.modules[old] = importlib.import_module(new)
    _accept_callbacks_as_host()
    if release == "0.1.0":  # its tests start and query today's nodes with these modules of its own
        raftkv_cli.__path__.append(str(source / "cli"))
        for module in ("raftkv.loopback", "raftkv.server.stop_signals"):
            spec = importlib.util.spec_from_file_location(module, source / f"{module.replace('.', '/')}.py")
            sys.modules[module] = importlib.util.module_from_spec(spec)
            spec.loader.exec_module(sys.modules[module])
