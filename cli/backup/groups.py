"""Prints the backups of all groups of a sharded cluster."""

from raftkv.admin.shards.copies import slots_in
from raftkv.backup.full.manifest import Manifest
from raftkv_cli.output import print_line, print_table


def print_backups(manifests: list[Manifest]) -> None:
    """Print a table of the backups of all groups."""
    encryption = "not encrypted" if manifests[0].salt is None else "encrypted"
    print_line(f"It holds all {len(manifests)} groups of the cluster {manifests[0].source.cluster_name}, {encryption}:")
    rows = {}
    for one in manifests:
        if (found := one.source.shards) is not None and (slots := slots_in(found)):
            facts = f"{one.source.created:%Y-%m-%d %H:%M:%S}", one.source.index, f"{one.rows:,}", f"{one.data_bytes:,}"
            rows[slots[0]] = found.group, f"{slots[0]}-{slots[-1]}", *facts
    print_table(("group", "slots", "as of (UTC)", "entry", "rows", "bytes"), [rows[slot] for slot in sorted(rows)])
