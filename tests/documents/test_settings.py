"""The settings reference is complete, and the example settings file works."""

import re
from pathlib import Path

import pytest
from click.testing import CliRunner

from raftkv_cli.config.options import as_text, found_in, settings_of
from raftkv_cli.main import main
from tests.cli.config.settings import parsed, told
from tests.documents import settings_table

EXAMPLE = Path(__file__).parents[2] / "docs/operations/node.toml"
EXAMPLES_WITHOUT_A_DEFAULT = {
    "sentinel",
    "advertise_client",
    "advertise_peer",
    "join",
    "voters",
    "trust_copy",
    "user",
    "password_file",
    "second_secret_file",
}
EXAMPLES_WITHOUT_A_DEFAULT |= {
    "quota_bytes",
    "tls_cert",
    "tls_key",
    "tls_ca",
    "backup_to",
    "backup_key_file",
    "backup_log_ms",
    "notify_keyspace_events",
}


def test_every_setting_has_its_row() -> None:
    """No setting is missing from the table, and each says what values it takes."""
    rows = [line for line in settings_table.render().splitlines() if line.startswith("| `")]
    assert len(rows) == len(settings_of(main))
    assert all(row.split(" | ")[2].strip() for row in rows)


def uncommented(directory: Path) -> Path:
    """Write the example with all its commented-out settings enabled."""
    text = re.sub(r"(?m)^# (?=[a-z_]+ = |\[)", "", EXAMPLE.read_text(encoding="utf-8"))
    path = directory / "node.toml"
    path.write_text(text, encoding="utf-8")
    return path


def test_the_example_of_a_settings_file_runs_a_node(tmp_path: Path) -> None:
    """`raftkv config check` finds no problem in it once its secret is there."""
    path = tmp_path / "node.toml"
    path.write_bytes(EXAMPLE.read_bytes())
    (tmp_path / "secret").write_text("0123456789abcdef\n")
    result = CliRunner().invoke(main, ["config", "check", "--config", str(path), "--data-dir", str(tmp_path / "data")])
    assert (result.exit_code, "no problem found: n1 of the cluster raftkv, one of 3" in result.output) == (0, True), (
        result.output
    )


@pytest.mark.parametrize("words", [("node",), ("cluster", "start"), ("cluster", "ps"), ("status",)], ids=" ".join)
def test_the_example_has_every_setting_with_its_default(words: tuple[str, ...], tmp_path: Path) -> None:
    """Each commented-out line shows the default, so uncommenting it changes nothing."""
    whole, plain, nothing = parsed(words, file=uncommented(tmp_path)), parsed(words, file=EXAMPLE), parsed(words)
    assert found_in(whole).problems == []
    for key, setting in settings_of(whole.command).items():
        value, source = told(whole, setting)
        assert source is not None
        assert source.name == "DEFAULT_MAP", f"{key} is not in the example"
        if told(plain, setting)[1] != source and key not in EXAMPLES_WITHOUT_A_DEFAULT:
            default = told(nothing, setting)[0]
            assert value == (str(tmp_path / as_text(default)) if key == "development.data_dir" else default), key
