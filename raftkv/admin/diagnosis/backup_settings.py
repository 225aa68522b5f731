"""Finds the voters whose backups go elsewhere, or are encrypted differently, than those of the others.

A voter in the minority makes no backups (`node.backup_agreement`), which otherwise shows only once it leads. A comparison
cannot show which value is the intended one, so it names the voters that differ from the most common one.
"""

from collections.abc import Collection, Iterator, Mapping
from typing import Final

from raftkv.admin.diagnosis.survey import Survey, backup_voters

_EFFECT: Final = "a leader confirms backups only if a majority of the voters shares its settings"


def _alike(hashes: Mapping[str, Collection[str]]) -> list[list[str]]:
    """Return the names that are connected by common hashes, the largest set first. A name without a hash is unknown."""
    sets: list[set[str]] = []
    for name, own in hashes.items():
        if own:
            met = [names for names in sets if any(not set(own).isdisjoint(hashes[other]) for other in names)]
            sets = [names for names in sets if names not in met] + [{name}.union(*met)]
    return sorted(map(sorted, sets), key=lambda names: (-len(names), names))


def _differing(hashes: Mapping[str, Collection[str]]) -> Iterator[tuple[str, str]]:
    """Yield each name outside the largest set of equal ones, with a list of that set."""
    usual, *others = _alike(hashes) or [[]]
    for names in others:
        yield from ((name, ", ".join(usual)) for name in names)


def _location_hashes(survey: Survey) -> dict[str, list[str]]:
    return {name: survey.reports[name].backup_location_hashes for name in backup_voters(survey)}


def differences(survey: Survey) -> Iterator[tuple[str, str]]:
    """Yield each difference between the voters of one group, with the next step."""
    change = "in its settings and in the directory of `raftkv init`, and restart those that change"
    for name, usual in _differing(_location_hashes(survey)):
        problem = f"{name} has another backup_to than {usual}; {_EFFECT}"
        yield problem, f"run `raftkv config set backup_to`, or give every voter the same backup_to, {change}"
    keyed = {name: [hashed] for name, hashed in survey.passphrase_hashes.items() if hashed}
    advice = f"give every voter the same backup_key_file, {change}"
    for name in survey.passphrase_hashes if keyed else ():
        if name not in keyed:
            problem = f"{name} has no backup_key_file, unlike {', '.join(keyed)}; {_EFFECT}"
            yield problem, advice
    for name, usual in _differing(keyed):
        problem = f"the backup_key_file of {name} has another passphrase than that of {usual}"
        yield problem, f"{advice}; keep both passphrases, because a restore may need either"


def differences_between(groups: Mapping[str, Survey]) -> Iterator[tuple[str, str]]:
    """Yield each group whose location no other's voters use. The groups compare their passphrases themselves."""
    hashes = {
        name: [hashed for own in _location_hashes(survey).values() for hashed in own] for name, survey in groups.items()
    }
    for name, usual in _differing(hashes):
        voters = ", ".join(backup_voters(groups[name]))
        problem = f"group {name} ({voters}) has another backup_to than {usual}, so no location holds the whole cluster"
        yield problem, "give all groups one location with `raftkv config set backup_to`"
