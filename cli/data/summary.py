"""Prints the result of an import, from a server or from a file."""

from dataclasses import asdict

from raftkv.admin.transfer.report import Summary, counted_keys
from raftkv_cli.output import print_json, print_line


def print_summary(summary: Summary, as_json: bool, vanished: str = "expired or were deleted meanwhile") -> None:
    """Print the result of an import."""
    if as_json:
        print_json(asdict(summary))
        return
    parts = [f"copied {counted_keys(summary.copied)}"]
    if summary.unchanged:
        parts.append(f"{summary.unchanged:,} already there")
    if summary.vanished:
        parts.append(f"{summary.vanished:,} {vanished}")
    if summary.failed:
        parts.append(f"{summary.failed:,} failed")
    print_line("; ".join(parts))
