"""Replaces the standard library, and then imports raftkv. This cannot be undone, so use a process of its own."""

import asyncio
import contextlib
import functools
import importlib
import sys
import tempfile
import typing

from tests.server_sim.world import clock, disks, sockets, threads
from tests.server_sim.world.event_loop import EventLoop
from tests.server_sim.world.scheduler import current_process

_PRELOADED = (
    "encodings.ascii",
    "encodings.idna",
    "raftkv.server.server",
    "raftkv.backup.full.unpack",
    "raftkv.backup.restore.replay",
    "raftkv_cli.main",
    "raftkv_cli.backup.commands",
    "raftkv_cli.backup.continuous",
    "raftkv_cli.commands.bootstrap",
    "raftkv_cli.commands.diagnosis",
    "raftkv_cli.commands.leader",
    "raftkv_cli.commands.member",
    "raftkv_cli.recovery.command",
    "raftkv.admin.recovery.operation",
    "raftkv.server.recovery.held",
)
"""Otherwise the process of each seed would import them."""


class _ResolverOfProcess:
    """Gives each simulated process its own resolver, whose lookups and last known addresses end with it."""

    def __init__(self, kind):
        self._kind, self._resolvers = kind, {}

    def __getattr__(self, name):
        if (process := current_process()) not in self._resolvers:
            self._resolvers[process] = self._kind()
        return getattr(self._resolvers[process], name)


def install():
    if "raftkv" in sys.modules:
        raise RuntimeError("raftkv was imported before the simulation, and may have kept the real clock")
    for part in (clock, threads, sockets, disks):
        part.install()
    asyncio.run = lambda work: EventLoop().run_until_complete(work)
    for name in _PRELOADED:
        with contextlib.suppress(ModuleNotFoundError):  # an earlier release may lack a command
            importlib.import_module(name)

    from raftkv.net import resolver
    from raftkv.server.clients.client_connection import ClientConnection
    from raftkv.server.config import settings
    from raftkv.server.startup import data_directory
    from raftkv.storage.disk import Fingerprint, OsDisk

    _replace(resolver.RESOLVER, _ResolverOfProcess(resolver.Resolver))
    _replace(data_directory.WAL_SETTINGS, data_directory.WalSettings(segment_bytes=disks.SEGMENT_BYTES))
    settings.get_type_hints = functools.cache(typing.get_type_hints)  # a fiftieth of a run otherwise
    OsDisk.fingerprint = lambda disk, path: Fingerprint(*disks.change_time_and_inode(disk.root / path))
    threads.hash_in_order(ClientConnection)
    _record_answers()
    _compact_before_checkpoints()


def _record_answers():
    from raftkv.raft.messages import PreVote, PreVoteResponse
    from raftkv.raft.node import Raft

    step = Raft.step

    def recording(raft, message):
        if isinstance(message, PreVote | PreVoteResponse):
            current_process().answered.add(message.sender)
        step(raft, message)

    Raft.step = recording


def _compact_before_checkpoints():
    """RocksDB compacts in real threads, so the files of a snapshot would depend on how far those have got."""
    from raftkv.storage.state.rocksdb import RocksStore

    checkpoint = RocksStore.checkpoint

    def after_compaction(store, directory):
        store.flush()
        disks.wait_for_compaction(store._database)
        return checkpoint(store, directory)

    RocksStore.checkpoint = after_compaction


def _replace(old, new):
    """Replace a constant in every module of raftkv that has imported it."""
    for name, module in sys.modules.items():
        if name.startswith("raftkv"):
            for attribute in [attribute for attribute, value in vars(module).items() if value is old]:
                setattr(module, attribute, new)


def begin_run(seed, root):
    """Prepare this process for one run, whose files go to the directory `root`."""
    from raftkv.storage import ephemeral_disk

    clock.seed(seed)
    ephemeral_disk.IN_MEMORY = root  # an ephemeral node deletes the abandoned directories that it finds there
    tempfile.tempdir = str(root)
