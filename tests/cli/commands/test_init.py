"""`raftkv init` and `raftkv tls` write private files that nodes accept, and never overwrite one."""

import json
import shutil
import signal
import stat
import subprocess
import sys
import tomllib
from contextlib import ExitStack

import pytest
from click.testing import CliRunner

from raftkv.server.encryption.tls import NodeTls
from raftkv_cli.main import main
from raftkv_cli.polling import wait_until
from tests.ports import free_base


def run(*words):
    return CliRunner().invoke(main, [str(word) for word in words])


def contents(directory):
    return {
        path.relative_to(directory).as_posix(): path.read_bytes() for path in directory.rglob("*") if path.is_file()
    }


@pytest.mark.long
def test_each_node_gets_a_complete_private_directory(tmp_path):
    """The directory passes `config check` after being moved, and holds the shared secrets but not the CA's key."""
    root = tmp_path / "prod"
    assert run("init", root, "--node", "n.1=10.0.0.1", "n2=db.example", "--node", "n3=fd00::3").exit_code == 0
    assert run("init", root, "--node", "n4=10.0.0.4:8001", "--join", "10.0.0.1:7101").exit_code == 0
    files = contents(root)
    for name in ("n.1", "n2", "n3", "n4"):
        own = {path.name for path in (root / name).iterdir()}
        assert own == {"raftkv.toml", "secret", "password", "ca.crt", "node.crt", "node.key"}
        assert all(files[f"{name}/{shared}"] == files[shared] for shared in ("secret", "password", "ca.crt"))
        checked = run("config", "check", "--config", shutil.copytree(root / name, tmp_path / name) / "raftkv.toml")
        assert checked.exit_code == 0, checked.output
    members = {"n.1": "10.0.0.1:7101", "n2": "db.example:7101", "n3": "[fd00::3]:7101"}
    assert tomllib.loads(files["n2/raftkv.toml"].decode())["cluster"] == members
    assert files["n2/node.key"] != files["n3/node.key"]
    assert not [
        path for path in (root, *root.rglob("*")) if path.suffix != ".crt" and stat.S_IMODE(path.stat().st_mode) & 0o77
    ]


def test_nodes_on_one_machine_get_their_own_ports_and_directories(tmp_path):
    """All loopback hosts count as one machine, and a port that is given is left to its node."""
    nodes = "a=localhost,b=127.0.0.1:7001,c=127.0.0.2"
    assert run("init", tmp_path, "--node", nodes, "--data-dir", "/var/lib/x").exit_code == 0
    found = [tomllib.loads((tmp_path / name / "raftkv.toml").read_text()) for name in "abc"]
    assert [one["admin"] for one in found] == ["127.0.0.1:7202", "127.0.0.1:7201", "127.0.0.1:7203"]
    assert [one["data_dir"] for one in found] == ["/var/lib/x/a", "/var/lib/x/b", "/var/lib/x/c"]


@pytest.mark.parametrize(
    "words",
    [
        "init",
        "init --node 10.0.0.1",
        "init --node ../x=10.0.0.1",
        "init --node a=0.0.0.0",
        "init --node a=h --node A=g",
        "init --node a=h:7001 b=h:7101",
        "init --node a=localhost b=10.0.0.2",
        "init --node a=h:65500",
        "init --node a=h --join h:7101",
        "tls init",
        "tls init --host h:7001",
        "tls init --host 10.0.0.256",
    ],
)
def test_bad_input_writes_nothing(tmp_path, words):
    """It is a usage error, and not even the directory is created."""
    command, _, options = words.partition(" --")
    assert run(*command.split(), tmp_path / "new", *(f"--{options}".split() if options else ())).exit_code == 2
    assert not (tmp_path / "new").exists()


@pytest.mark.parametrize(
    ("command", "option", "left"), [("init", "--node=n=h", "n/node.key"), ("tls init", "--host=h", "node.key")]
)
def test_no_file_is_overwritten(tmp_path, command, option, left):
    """One existing file is enough to prevent all writes."""
    (tmp_path / left).parent.mkdir(exist_ok=True)
    (tmp_path / left).write_bytes(b"mine")
    assert run(*command.split(), tmp_path, option).exit_code == 2
    assert contents(tmp_path) == {left: b"mine"}


@pytest.mark.long
def test_certificates_cover_every_host_and_can_be_renewed(tmp_path):
    """Hosts may follow one --host, repeat it, or be separated by commas."""
    assert (
        run("tls", "init", tmp_path, "--host", "Db.Example", "10.0.0.1", "--host", "::1,bücher.example").exit_code == 0
    )
    assert run("tls", "issue", tmp_path, "next", "--host", "10.0.0.1", "--days", "9").exit_code == 0
    hosts = dict.fromkeys(("db.example", "10.0.0.1", "::1", "bücher.example", "other"), False)
    first, renewed = (
        NodeTls(tmp_path / f"{name}.crt", tmp_path / f"{name}.key", tmp_path / "ca.crt", hosts=hosts)
        for name in ("node", "next")
    )
    assert first.contexts.uncovered_hosts == ("other",)
    assert first.expires_at - renewed.expires_at == pytest.approx((825 - 9) * 86_400, abs=60)


@pytest.mark.long
def test_a_node_from_init_serves_only_with_the_password_and_survives_sighup(tmp_path):
    """The commands that `init` prints work. SIGHUP logs a reload, or keeps the old files if the new ones are bad."""
    port = free_base()
    assert run("init", tmp_path, "--node", f"n1=127.0.0.1:{port}").exit_code == 0
    client, log = ("--config", tmp_path / "client.toml"), tmp_path / "log"

    def logged(event):
        lines = lambda: [line for line in log.read_text().splitlines(keepends=True) if line.endswith("}\n")]  # noqa: E731
        wait_until(event, lambda: any(json.loads(line)["event"] == event for line in lines()), 60)

    with ExitStack() as stack:
        command = [sys.executable, "-m", "raftkv_cli", "node", "--config", tmp_path / "n1/raftkv.toml"]
        node = subprocess.Popen([*command, "--log-format", "json"], stderr=stack.enter_context(log.open("w")))
        stack.callback(node.wait)
        stack.callback(node.kill)
        assert run("set", "k", "v", *client, "--timeout", "60").exit_code == 0
        assert run("get", "k", "--server", f"127.0.0.1:{port}", "--tls-ca", tmp_path / "ca.crt").exit_code == 1
        node.send_signal(signal.SIGHUP)
        logged("tls_reloaded")
        (tmp_path / "n1/node.crt").write_text("half a file")
        node.send_signal(signal.SIGHUP)
        logged("tls_reload_failed")
        assert run("get", "k", *client).output == "v"
        node.terminate()
        assert node.wait(60) == 0


def settings_of(root, name):
    return tomllib.loads((root / name / "raftkv.toml").read_text())


def test_added_nodes_agree_with_the_first_ones(tmp_path):
    """They get the cluster's name and common settings, and ports and a data directory of their own."""
    first = ("--node", "n1=10.0.0.1", "n2=10.0.0.2", "--cluster-name", "shop", "--data-dir", "/var/lib/raftkv")
    assert run("init", tmp_path, *first).exit_code == 0
    for name in ("n1", "n2"):
        file = tmp_path / name / "raftkv.toml"
        file.write_text(f"tls_auth_clients = true\nmax_connections = 5{name[1]}\n{file.read_text()}")
    join = ("init", tmp_path, "--join", "10.0.0.1:7101", "--node")
    assert run(*join, "n3=10.0.0.3", "n4=10.0.0.1").exit_code == 0
    n3, n4 = settings_of(tmp_path, "n3"), settings_of(tmp_path, "n4")
    assert (n3["cluster_name"], n3["data_dir"], n3["tls_auth_clients"]) == ("shop", "/var/lib/raftkv", True)
    assert (n3["join"], "initial_cluster_state" in n3) == ("10.0.0.1:7101,10.0.0.2:7101", False)
    assert (n4["client"], n4["data_dir"], n4.get("max_connections")) == ("10.0.0.1:7002", "/var/lib/raftkv-n4", None)
    before = contents(tmp_path)
    for contradiction in (["n5=10.0.0.5", "--cluster-name", "other"], ["n5=127.0.0.1"], ["N1=10.0.0.5"]):
        assert run(*join, *contradiction).exit_code == 2
    assert contents(tmp_path) == before


def test_added_nodes_get_the_cluster_name_after_the_first_ones_were_moved(tmp_path):
    """client.toml records it."""
    assert run("init", tmp_path, "--node", "n1=10.0.0.1", "--cluster-name", "shop").exit_code == 0
    shutil.rmtree(tmp_path / "n1")
    assert "--data-dir" in run("init", tmp_path, "--join", "10.0.0.1:7101", "--node", "n2=10.0.0.2").stderr
    assert settings_of(tmp_path, "n2")["cluster_name"] == "shop"


@pytest.mark.parametrize(("keys", "expected"), [(("key", "key"), ("/backups", "key")), (("a", "b"), (None, None))])
def test_an_added_node_never_gets_the_backup_destination_without_the_key(tmp_path, keys, expected):
    """Its backups would be unencrypted."""
    assert run("init", tmp_path, "--node", "n1=10.0.0.1", "n2=10.0.0.2").exit_code == 0
    for name, key in zip(("n1", "n2"), keys, strict=True):
        file = tmp_path / name / "raftkv.toml"
        file.write_text(f'backup_to = "/backups"\nbackup_log_ms = 1000\nbackup_key_file = "{key}"\n{file.read_text()}')
    assert run("init", tmp_path, "--join", "10.0.0.1:7101", "--node", "n3=10.0.0.3").exit_code == 0
    assert tuple(map(settings_of(tmp_path, "n3").get, ("backup_to", "backup_key_file"))) == expected
    assert ("backup_log_ms" in settings_of(tmp_path, "n3")) == ("backup_to" in settings_of(tmp_path, "n3"))


def test_the_backup_options_reach_every_node_and_no_client(tmp_path):
    options = "--backup-to", tmp_path / "backups", "--backup-log-ms", "1s"
    assert run("init", tmp_path, "--node", "n1=10.0.0.1", *options).exit_code == 0
    assert run("init", tmp_path, "--node", "n2=10.0.0.2", "--join", "10.0.0.1:7101", *options).exit_code == 2
    first = tmp_path / "n1" / "raftkv.toml"
    first.write_text(f"restore_if_empty = true\n{first.read_text()}")
    assert run("init", tmp_path, "--node", "n2=10.0.0.2", "--join", "10.0.0.1:7101").exit_code == 0
    for name in ("n1", "n2"):
        settings = settings_of(tmp_path, name)
        assert (settings["backup_to"], settings["backup_log_ms"]) == (str(tmp_path / "backups"), 1000)
    assert "restore_if_empty" not in settings_of(tmp_path, "n2")
    assert "backup" not in (tmp_path / "client.toml").read_text()


@pytest.mark.parametrize(
    "options", ["--backup-log-ms 1s", "--backup-to relative", "--backup-to s3://", "--backup-to /b --backup-log-ms 1"]
)
def test_unusable_backup_options_write_nothing(tmp_path, options):
    assert run("init", tmp_path, "--node", "n1=10.0.0.1", *options.split()).exit_code == 2
    assert contents(tmp_path) == {}


def test_every_certificate_covers_the_aliases(tmp_path):
    """Clients can then verify any node under one name. A malformed alias writes nothing."""
    x509 = pytest.importorskip("cryptography.x509")
    assert run("init", tmp_path, "--node", "a=h", "--alias", "db.example:7001").exit_code == 2
    assert contents(tmp_path) == {}
    assert run("init", tmp_path, "--node", "a=h", "b=g", "--alias", "db.example", "--alias", "*.db.svc").exit_code == 0
    for name, host in (("a", "h"), ("b", "g")):
        certificate = x509.load_pem_x509_certificate((tmp_path / name / "node.crt").read_bytes())
        names = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
        assert names.get_values_for_type(x509.DNSName) == [host, "db.example", "*.db.svc", "localhost"]


@pytest.mark.long
@pytest.mark.parametrize(("host", "start_in"), [("10.0.0.1", "copy"), ("127.0.0.1", ".")])
def test_the_printed_settings_file_exists_where_the_node_runs(tmp_path, host, start_in):
    printed = run("init", tmp_path / "prod", "--node", f"n1={host}").stdout
    if start_in == "copy":
        shutil.move(tmp_path / "prod/n1", tmp_path / "copy")
    file = printed.partition("raftkv node --config ")[2].split()[0]
    with (tmp_path / start_in / file).open("rb") as settings:
        assert tomllib.load(settings)["name"] == "n1"


PASSPHRASE = b"a passphrase of enough bytes\n"


def init_with_key(tmp_path, key=PASSPHRASE):
    (tmp_path / "key").write_bytes(key)
    options = "--backup-to", "/backups", "--backup-key-file", tmp_path / "key"
    return run("init", tmp_path / "prod", "--node", "n1=10.0.0.1", "n2=10.0.0.2", *options)


def join(tmp_path):
    result = run("init", tmp_path / "prod", "--node", "n3=10.0.0.3", "--join", "10.0.0.1:7101")
    assert result.exit_code == 0, result.output
    return result.stderr


def change_settings(tmp_path, old, new, names=("n1", "n2")):
    for name in names:
        file = tmp_path / "prod" / name / "raftkv.toml"
        file.write_text(file.read_text().replace(old, new))


@pytest.mark.parametrize("saved", [PASSPHRASE, PASSPHRASE.replace(b"\n", b"\r\n").decode().encode("utf-16")])
def test_first_and_added_nodes_get_a_private_copy_of_the_passphrase(tmp_path, saved):
    assert init_with_key(tmp_path, saved).exit_code == 0
    assert join(tmp_path) == ""
    for name in ("n1", "n2", "n3"):
        file = tmp_path / "prod" / name / settings_of(tmp_path / "prod", name)["backup_key_file"]
        assert (file.read_bytes(), stat.S_IMODE(file.stat().st_mode)) == (PASSPHRASE, 0o600)
    before = contents(tmp_path / "prod")
    assert init_with_key(tmp_path, b"another passphrase, as long").exit_code == 2
    assert contents(tmp_path / "prod") == before


@pytest.mark.parametrize(
    ("key", "more"),
    [("short", "--backup-to /b"), ("missing", "--backup-to /b"), (".", "--backup-to /b"), ("good", "")],
)
def test_an_unusable_passphrase_writes_nothing(tmp_path, key, more):
    (tmp_path / "short").write_text("short")
    (tmp_path / "good").write_bytes(PASSPHRASE)
    result = run("init", tmp_path / "prod", "--node", "n1=h", "--backup-key-file", tmp_path / key, *more.split())
    assert (result.exit_code, "--backup-key-file" in result.stderr, (tmp_path / "prod").exists()) == (2, True, False)


def test_added_nodes_get_every_file_that_the_settings_name(tmp_path):
    init_with_key(tmp_path)
    change_settings(tmp_path, "tls_ca =", 'second_secret_file = "keys/next/secret"\ntls_ca =')
    (tmp_path / "prod/n2/keys/next").mkdir(parents=True)
    (tmp_path / "prod/n2/keys/next/secret").write_text("the secret after the rotation")
    assert join(tmp_path) == ""
    checked = run("config", "check", "--config", shutil.move(tmp_path / "prod/n3", tmp_path) + "/raftkv.toml")
    assert checked.exit_code == 0, checked.output


@pytest.mark.parametrize(
    ("changed", "named"),
    [
        pytest.param({"n1/backup.key": None, "n2/backup.key": None}, "n3/backup.key", id="missing"),
        pytest.param({"n1/backup.key": "the next passphrase"}, "n3/backup.key", id="copies differ"),
        pytest.param({"n3/backup.key": "put there earlier"}, "n3/backup.key", id="exists"),
        pytest.param({"n1/secret": "rotated", "n2/secret": "rotated"}, "prod/secret", id="outdated"),
        pytest.param({"n1/raftkv.toml": None, "n2/raftkv.toml": None}, "backup_to", id="settings moved"),
    ],
)
def test_join_names_a_file_that_it_cannot_supply(tmp_path, changed, named):
    init_with_key(tmp_path)
    for name, text in changed.items():
        file = tmp_path / "prod" / name
        file.parent.mkdir(exist_ok=True)
        file.unlink() if text is None else file.write_text(text)
    assert named in join(tmp_path)
    assert all(text is None or (tmp_path / "prod" / name).read_text() == text for name, text in changed.items())


@pytest.mark.parametrize("path", ["/etc/raftkv/backup.key", "~/backup.key", "../backup.key"])
def test_join_names_a_file_outside_the_nodes_directory(tmp_path, path):
    init_with_key(tmp_path)
    change_settings(tmp_path, '"backup.key"', f'"{path}"')
    assert path in join(tmp_path)
    assert settings_of(tmp_path / "prod", "n3")["backup_key_file"] == path


def test_join_names_a_backup_setting_that_it_leaves_out(tmp_path):
    init_with_key(tmp_path)
    change_settings(tmp_path, "/backups", "/moved", names=["n1"])
    assert "no backup_to" in join(tmp_path)


def test_join_takes_a_file_that_an_editor_has_saved_again_for_the_same(tmp_path):
    init_with_key(tmp_path)
    for file in (tmp_path / "prod/n1/backup.key", tmp_path / "prod/password"):
        file.write_text(file.read_text(), encoding="utf-8-sig", newline="\r\n")
    assert join(tmp_path) == ""
    assert (tmp_path / "prod/n3/backup.key").read_bytes() == PASSPHRASE
