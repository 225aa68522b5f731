"""Only a node that knows nothing of a cluster gets the defaults of a bare `raftkv node`."""

import pytest
from click.testing import CliRunner

from raftkv_cli.main import main


@pytest.mark.parametrize(
    ("options", "alone"),
    [
        ("", True),
        ("--data-dir here", True),
        ("--name n2", False),
        ("--join 127.0.0.1:1", False),
        ("--initial-cluster-state existing", True),
        ("--initial-cluster-state existing --trust-copy copy-1", True),
        ("--trust-copy copy-1", False),
        ("--peer 192.0.2.1:7101 --insecure", False),
        ("--config node.toml", False),
    ],
)
def test_a_member_with_missing_settings_forms_no_cluster(options, alone, tmp_path, monkeypatch):
    """It fails with a usage error."""
    started = []
    monkeypatch.chdir(tmp_path)
    (tmp_path / "node.toml").write_text('log_level = "info"\n')
    monkeypatch.setattr("raftkv.server.process.main.run", started.append)
    assert CliRunner().invoke(main, f"node {options}").exit_code == (0 if alone else 2)
    assert [(str(one.client), list(one.cluster)) for one in started] == [("127.0.0.1:7001", ["n1"])] * alone
    assert [one.source.read().name for one in started] == ["n1"] * alone
