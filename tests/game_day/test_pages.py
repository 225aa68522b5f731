"""The game day follows the pages as they are now."""

from pathlib import Path

import pytest

from tests.game_day import play  # noqa: F401 # it imports every runbook
from tests.game_day.pages import section, steps_in
from tests.game_day.runbook import RUNBOOKS, replace_examples
from tests.game_day.terminal import localize

RECORD = Path(__file__).with_name("steps.txt")
PAGE = """\
## Repair

1. Stop **every** [node](deploy.md),
   on its machine:

    ```sh
    # as root
    systemctl stop raftkv
    ```

2. Look.

    ```text
    $ raftkv status
    leader n1
    ```

3. Wait.

### Other

1. Start.
"""


def steps_of(text, tmp_path):
    (tmp_path / "page.md").write_text(text)
    return steps_in(section(tmp_path / "page.md", "Repair"))


@pytest.mark.parametrize("book", RUNBOOKS, ids=str)
def test_a_runbook_takes_each_step_of_its_page_in_order(book):
    steps, phrases = book.steps(), book.phrases()
    assert len(phrases) == len(steps) > 0
    assert [phrase for phrase, step in zip(phrases, steps, strict=True) if phrase not in step.prose] == []


def test_no_step_has_changed_since_its_runbook_was_compared_with_it(request):
    """Make the function in runbooks/ do what the step now says, run its procedure, and then run this test with --rewrite."""
    lines = [
        f"{step.checksum} {book}, step {number}"
        for book in sorted(RUNBOOKS, key=str)
        for number, step in enumerate(book.steps(), 1)
    ]
    if request.config.getoption("--rewrite"):
        RECORD.write_text("\n".join(lines) + "\n")
    assert set(lines) ^ set(RECORD.read_text().splitlines()) == set(), (
        "these steps have changed; see tests/game_day/README.md"
    )


def test_steps_have_their_prose_and_their_commands(tmp_path):
    assert [(step.prose, step.script) for step in steps_of(PAGE, tmp_path)] == [
        ("Stop every node, on its machine:", "# as root\nsystemctl stop raftkv\n"),
        ("Look.", "raftkv status\n"),
        ("Wait.", ""),
    ]


@pytest.mark.parametrize(
    ("old", "new", "is_noticed"),
    [
        ("**every**", "one", True),
        ("systemctl stop", "systemctl restart", True),
        ("3. Wait.\n", "", True),
        ("3. Wait.\n", "3. Wait.\n4. Check.\n", True),
        ("3. Wait.\n", "3. Wait.\n\n    Then check.\n", True),
        (",\n   on its", ", on its", False),
        ("deploy.md", "systemd.md", False),
        ("leader n1", "leader n2", False),
    ],
)
def test_checksums_notice_what_a_reader_must_do(tmp_path, old, new, is_noticed):
    before, after = ([step.checksum for step in steps_of(text, tmp_path)] for text in (PAGE, PAGE.replace(old, new)))
    assert (before != after) is is_noticed


def test_examples_are_replaced_as_whole_words_and_only_once():
    replacements = {"n1": "n2", "n2": "n1", "10.0.0.1": "10.0.0.7"}
    assert replace_examples("n1=10.0.0.1:7101 prod/n2 n12 10.0.0.12", replacements) == (
        "n2=10.0.0.7:7101 prod/n1 n12 10.0.0.12"
    )


def test_a_command_reaches_only_the_game_days_directory():
    script = "scp prod/a root@10.0.0.2:/etc/raftkv/; cd /var/lib/raftkv; ls s3://backups/raftkv /backups/monday"
    assert localize(script, "R", "R/n1") == (
        "scp prod/a R/hosts/10.0.0.2/etc/raftkv/; cd R/n1/var/lib/raftkv; ls R/backups/raftkv R/backups/monday"
    )
    for place in ("/etc/systemd/system", "/data", "s3://other/raftkv", "~/prod"):
        with pytest.raises(AssertionError, match="no stand-in"):
            localize(f"ls {place}", "R", "R/n1")
