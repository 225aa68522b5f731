"""Finds the files that the settings of added nodes name, for `raftkv init --join`.

Nothing here stops `init`, because the operator may put a file in place afterwards. A node does not start without it.
"""

import os
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

from raftkv.errors import InvalidSettings
from raftkv.support.text.files import expand_path, plain_secret, read_bytes
from raftkv_cli.commands.init_plan import PlannedNode, Written
from raftkv_cli.commands.tls import quoted

SHARED_FILES: Final = {"secret_file": "secret", "password_file": "password", "tls_ca": "ca.crt"}
"""The files at the top of the directory, of which every node gets a copy, by setting."""
BOOTSTRAP_GUARD_FILE: Final = "unfounded"
"""Exists at the top of the directory until `raftkv bootstrap` creates the cluster."""


def _copies(written: Written, setting: str) -> dict[Path, bytes]:
    """Return the contents of the files that `setting` names on the earlier nodes, as far as they can be read here."""
    copies = {}
    for file, document in written.documents.items():
        if setting in document and os.path.isfile(path := expand_path(str(document[setting]), base=file.parent)):
            with suppress(InvalidSettings):
                copies[path] = read_bytes(path, what=setting)
    return copies


def _plain(data: bytes) -> bytes:
    return plain_secret(data.strip())


def holds(path: Path, data: bytes) -> bool:
    """Return whether `path` is a readable file with `data`, apart from its encoding and surrounding whitespace."""
    with suppress(InvalidSettings):
        return os.path.isfile(path) and _plain(read_bytes(path, what="the file")) == _plain(data)
    return False


def outdated_files(directory: Path, written: Written, shared: Mapping[str, bytes]) -> Iterator[str]:
    """Yield a warning for each of the `shared` files that no earlier node uses, as after a change in their copies only."""
    for setting, name in SHARED_FILES.items():
        copies = _copies(written, setting)
        if copies and all(_plain(data) != _plain(shared[name]) for data in copies.values()):
            yield (
                f"the new nodes get {quoted(directory / name)}, which differs from the {setting} of the earlier nodes, "
                f"such as {quoted(min(copies))}; replace whichever is outdated before you start them"
            )


def further_files(
    directory: Path, written: Written, nodes: Sequence[PlannedNode]
) -> tuple[dict[Path, bytes], list[str]]:
    """Return the copies that `nodes` need of the other files in the common settings, and a warning for each gap."""
    files: dict[Path, bytes] = {}
    warnings = []
    for setting, value in written.common.items():
        if not setting.endswith("_file") or setting in SHARED_FILES:
            continue
        path, contents = Path(str(value)), set(_copies(written, setting).values())
        if path.is_absolute() or str(path).startswith("~") or ".." in path.parts:
            warnings += [
                f"{node.name} does not start without its {setting}, {quoted(path)}, which is outside its directory and "
                "was not copied; put the earlier nodes' file there on its machine"
                for node in nodes
                if not (contents and node.client.is_loopback)
            ]
        elif len({_plain(data) for data in contents}) == 1:
            files |= {directory / node.name / path: min(contents) for node in nodes}
        else:
            cause = "the earlier nodes' copies differ" if contents else "no earlier node has a readable copy here"
            warnings += [
                f"{quoted(directory / node.name / path)} is missing, because {cause}; {node.name} does not start until "
                f"you put the cluster's {setting} there"
                for node in nodes
                if not os.path.lexists(directory / node.name / path)
            ]
    return files, warnings


def settings_left_out(directory: Path, written: Written) -> Iterator[str]:
    """Yield a warning if the new nodes lack a backup setting or a file that earlier nodes have, or may have."""
    if not written.documents:
        yield (
            f"{quoted(directory)} has no earlier node's raftkv.toml; if the cluster has backups, add backup_to, "
            "backup_log_ms and backup_key_file to the new nodes' settings"
        )
    used = {key for document in written.documents.values() for key in document}
    lost = used - written.common.keys() - SHARED_FILES.keys()
    if names := sorted(key for key in lost if key.startswith("backup_") or key.endswith("_file")):
        yield (
            f"the new nodes get no {' and no '.join(names)}, because the settings of the nodes in {quoted(directory)} "
            "differ; give all nodes the same values before you start them"
        )
