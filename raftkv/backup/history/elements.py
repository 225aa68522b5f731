"""Decides which elements of a hash, set or sorted set go back. Each is treated as a key is."""

from collections.abc import Iterator

from raftkv.backup.history.protocol import MAX_LEFT_NAMES, Edit, Element, Elements
from raftkv.backup.history.values import Version, Versions


def edits(
    versions: Versions, delete_new: bool, counts: Elements, left_names: list[bytes] | None = None
) -> Iterator[Edit]:
    """Yield the edits, and add them to `counts`. Deletions come last, so that the key and its TTL outlive them.

    `left_names` gets the first elements that cannot go back.
    """
    old, new, undo, after, written = versions
    for name, wanted, source in _differences(old, after if undo else new):
        found = _element(new, name) if undo else source
        if found == wanted:
            continue
        is_stored, removed = written is not None and name in written, written and written.removed
        if wanted and removed and not is_stored and removed.has_element(name, wanted[0]):
            wanted = None
        if found == wanted:
            counts.kept += 1
        elif undo and (found != source or is_stored):
            counts.left += 1
            if left_names is not None and len(left_names) < MAX_LEFT_NAMES:
                left_names.append(name)
        elif wanted is None and not (undo or delete_new):
            counts.kept += 1
        else:
            counts.count(edit := Edit(name, found, wanted))
            yield edit


def _element(version: Version | None, name: bytes) -> Element | None:
    return None if version is None else version.element(name)


def _differences(old: Version | None, new: Version | None) -> Iterator[tuple[bytes, Element | None, Element | None]]:
    for name, element in old.elements() if old else ():
        if (other := _element(new, name)) != element:
            yield name, element, other
    for name, element in new.elements() if new else ():
        if _element(old, name) is None:
            yield name, None, element
