"""Everything that a release offered is still there. Additions never fail these tests."""

import json
import re

import pytest

from tests.compat import interfaces, internals
from tests.compat.python_api import breaks, describe, members, resolve
from tests.compat.recordings import DATA
from tests.compat.release import COMMITS, ROOT

RECORDED = [json.loads((DATA / release / "api.json").read_text()) for release in COMMITS]
API = {section: [item for api in RECORDED for item in api[section]] for section in RECORDED[0]}
NEWEST_VERSION = re.compile(r"max.machine.version defaults to|the default of maxMachineVersion")
"""That default means the newest version, which each release raises."""
RETIRED = {"exit code of node: 2": "since 0.4.0, a bare `raftkv node` runs one node instead of asking for settings"}
"""Recorded facts that were changed on purpose, each with its reason."""


def check(findings):
    """Fail with one finding in each line."""
    if findings:
        pytest.fail(
            "\n".join(["a release had this, and programs may rely on it:", *dict.fromkeys(findings)]), pytrace=False
        )


def check_facts(section, facts):
    """Fail with the recorded facts that no longer hold."""
    check(sorted(fact for fact in set(API[section]) - {*facts, *RETIRED} if not NEWEST_VERSION.search(fact)))


@pytest.mark.long
def test_import_paths_still_lead_to_the_same_objects():
    """That holds for the exported path and for the module that defined the object, which pickles name."""
    findings = []
    for path, defined_at in API["paths"]:
        try:
            if resolve(path) is not resolve(defined_at or path):
                findings.append(f"{path} is not {defined_at}")
        except (ImportError, AttributeError) as error:
            findings.append(f"{path}: {error}")
    check(findings)


def test_classes_keep_their_bases():
    """An `except` clause or an `isinstance` check matches what it matched."""
    check(
        [
            f"{path} derives from {base}"
            for path, bases in API["bases"]
            for base in bases
            if not issubclass(resolve(path), resolve(base))
        ]
    )


@pytest.mark.long
def test_methods_attributes_and_parameters_remain():
    """Parameters keep their names, places and defaults, and new ones are optional."""
    today = {path: members(resolve(path)) for path in {path for *_, paths in API["members"] for path in paths}}
    findings = []
    for name, description, paths in API["members"]:
        for path in paths:
            problems = breaks(description, today[path][name]) if name in today[path] else ["is gone"]
            findings += [f"{path} {name}: {problem}" for problem in problems if not NEWEST_VERSION.search(problem)]
    check(findings)


@pytest.mark.parametrize(
    ("new", "compatible"),
    [
        (lambda renamed, /, b, c=1, *more, d=2, **named: 0, True),
        (lambda a, b=0, c=1, *rest, e=3, d=2, **named: 0, True),
        (lambda a, /, c, b=1, *more, d=2, **named: 0, False),
        (lambda a, /, b, c=2, *more, d=2, **named: 0, False),
        (lambda a, /, b, c, *more, d=2, **named: 0, False),
        (lambda a, /, b, c=1, e=0, *more, d=2, **named: 0, False),
        (lambda a, /, b, c=1, *more, d=2, e, **named: 0, False),
        (lambda a, /, b, c=1, *more, renamed=2, **named: 0, False),
        (lambda a, /, b, c=1, *more, d=2: 0, False),
        (None, False),
    ],
)
def test_the_comparison_accepts_additions_and_nothing_else(new, compatible):
    """A signature is compatible when every call that worked still means the same."""
    assert (not breaks(describe(lambda a, /, b, c=1, *more, d=2, **named: 0), describe(new))) == compatible


def test_commands_options_and_environment_variables_remain():
    """With their choices and defaults."""
    check_facts("command line", interfaces.command_line_facts(resolve(internals.COMMAND_LINE)))


def test_make_targets_extras_and_entry_points_remain():
    """Scripts and installations name them."""
    check_facts("project", interfaces.project_facts(ROOT))


def test_json_reports_keep_their_fields():
    """Also fields that only a long or a failed run prints."""
    check_facts(
        "types", interfaces.type_facts({command: resolve(path) for command, path in internals.JSON_TYPES.items()})
    )


@pytest.mark.long
def test_running_nodes_offer_what_they_did(tmp_path):
    """Redis commands, INFO, status, metrics, HTTP routes, settings, JSON output and exit codes."""
    check_facts("running", interfaces.running_facts(resolve(internals.COMMAND_LINE), tmp_path))
