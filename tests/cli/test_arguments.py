"""Every command in click's table honours or refuses misplaced, repeated and mistyped arguments."""

import click
import msgspec
import pytest
from click.testing import CliRunner

from raftkv.admin.redis_import.source import parse_source_url
from raftkv.admin.servers import client_settings
from raftkv.errors import InvalidSettings
from raftkv_bench import command as benchmarks
from raftkv_cli.arguments import check_arguments
from raftkv_cli.config import default_server
from raftkv_cli.devcluster import registry
from raftkv_cli.main import COMMANDS, SECTIONS, main
from tests.cli.config.settings import commands
from tests.cli.fake_cluster import answering

ALL = {" ".join(path): command for path, command in commands() if path}


def checked(*words):
    return check_arguments(click.Context(main, **main.context_settings), words)


def run(*words):
    return CliRunner().invoke(main, words, prog_name="raftkv")


@pytest.mark.long
@pytest.mark.parametrize("name", ALL)
def test_no_option_is_silently_dropped(name, monkeypatch):
    """A repeat is reported; a missing value, a typo and a wrong place are refused; after -- all of it is data."""
    command, path = ALL[name], name.split()
    monkeypatch.setattr(command, "invoke", lambda ctx: pytest.fail("the command ran"))
    if not hasattr(command, "default_command"):
        assert run(*path, "--no-such-option").exit_code == 2
    for option in (one for one in command.params if isinstance(one, click.Option)):
        flag = max(option.opts, key=len)
        first, second = ([flag, *([] if option.is_flag else [value] * option.nargs)] for value in "12")
        if flag == "--db" and name not in ("get", "history", "ls", "scan", "watch"):
            assert "two databases" in run(*path, *first, *second).stderr
        else:
            assert bool(checked(*path, *first, *second).warnings) == (not option.is_flag and not option.multiple)
        assert checked(*path, *first, *first).warnings == []
        assert run(*first, *path).exit_code == 2
        wrong = [[*first, subcommand] for subcommand in getattr(command, "commands", ())]
        if flag.startswith("--"):
            wrong += [["\u2013" + flag[2:]], *([] if option.is_flag else [[flag, flag]])]
        for words in wrong:
            with pytest.raises(click.UsageError):
                checked(*path, *words)
            assert checked(*path, "--", *words, *second).warnings == []


@pytest.mark.parametrize("name", ALL)
def test_the_help_names_every_option_within_80_columns(name, monkeypatch):
    """Folded options are still listed."""
    monkeypatch.setenv("COLUMNS", "80")
    text = run(*name.split(), "--help").stdout
    assert max(map(len, text.splitlines())) <= 80
    assert all(one.opts[0] in text for one in ALL[name].params if isinstance(one, click.Option) and not one.hidden)


def test_help_and_version():
    """`help` describes the options that --help folds away."""
    assert "RAFTKV_TLS_CA" in run("help", "member", "add").stdout
    assert "RAFTKV_TLS_CA" not in run("member", "add", "--help").stdout
    assert run("help").stdout == run("--help").stdout
    assert run("version").stdout == run("--version").stdout
    assert run("help", "member", "nothing").exit_code == 2
    assert next(iter(COMMANDS)) in SECTIONS.keys() <= COMMANDS.keys()


def test_an_option_inside_the_locked_command_is_reported():
    """It goes to raftkv, although it may have been meant for the program."""
    assert checked("lock", "job", "wget", "--timeout", "5").warnings
    assert not checked("lock", "job", "--timeout", "5", "--", "wget", "--timeout", "9").warnings


@pytest.mark.parametrize("server", ["7002", "127.0.0.1:7001,7002", "127.0.0.1.7002", "raftkv://7002"])
def test_a_port_is_not_a_host(server):
    """The resolver would read the number as an IPv4 address."""
    with pytest.raises(InvalidSettings, match=r"127\.0\.0\.1:7002"):
        ALL["status"].make_context("status", ["--server", server])


def test_a_port_is_not_the_source_of_an_import():
    """The source has a default port of its own."""
    with pytest.raises(InvalidSettings):
        parse_source_url("6379", None, None, [None] * 3)


@pytest.mark.parametrize(
    ("typed", "sent"),
    [
        *(
            (f"DEL k {option}", None)
            for option in ("--db 3", "--db=3", "--bd 3", "-db 3", "-n 3", "\u2014db 3", "--help")
        ),
        ("-- DEL --db --", "DEL --db --"),
        *((typed, typed.replace("-- ", "")) for typed in ("SET k -- --db", "GET -- --x", "HSET h f -- --x")),
        *((typed, typed.replace("-- ", "")) for typed in ("ZADD z NX 1 -- --x", "XADD s MAXLEN ~ 9 * f -- --x")),
        *((typed, typed) for typed in ("ZADD z 1 -- 2 --x", "XADD s * -- --x")),
        *((typed, typed) for typed in ("RPUSH l npm test -- --watch", "SADD s -- --x", "MSET a -- --x 1")),
        *((typed, None) for typed in ("DEL --help", "MSET a 1 --bd 3", "RPUSH l x --db 3", "SET k --db=3")),
        *((typed, typed) for typed in ("SET k --", "SET k --word", "SET k --help", "SET k -a EX 5", "DEL --word")),
        *((typed, typed) for typed in ("MSET a --x b --y", "RPUSH l ls -a /tmp --color=no", "RPUSH l -- -1")),
        ("DEL -1 -inf - -n", "DEL -1 -inf - -n"),
    ],
)
def test_the_shell_takes_no_option_for_a_key(typed, sent):
    """`shell DEL order --db 3` must not delete the keys `--db` and `3`, or anything in database 0."""
    asked = []
    with answering(lambda request: asked.append(b" ".join(request).decode()) or b":1\r\n") as node:
        result = run("shell", "--server", node.address, *typed.split())
    assert (result.exit_code, asked) == ((0, [sent]) if sent else (2, []))


@pytest.mark.parametrize(
    ("typed", "warns"), [("SADD s x --bd 3", True), ("SADD s --x", False), ("-- SADD s x --y", False)]
)
def test_the_shell_reports_data_that_may_be_a_mistyped_option(typed, warns, capsys):
    """Scripts store such words, so they cannot be refused."""
    ALL["shell"].make_context("shell", typed.split())
    assert bool(capsys.readouterr().err) == warns


@pytest.mark.parametrize("name", ["", *ALL])
def test_a_host_after_h_is_not_a_request_for_help(name):
    """redis-cli takes -h HOST. The help would report success."""
    assert run(*name.split(), "-h", "db.example").exit_code == 2
    assert run(*name.split(), "-h").exit_code == 0


@pytest.mark.parametrize(
    "words", ["get a --port 7002", "status --port=7002", "shell -p 7002 ping", "member list --host db", "get --url u a"]
)
def test_another_programs_option_for_the_address_leads_to_server(words):
    result = run(*words.split())
    assert result.exit_code == 2
    assert "--server HOST:PORT" in result.stderr
    assert "--password" not in result.stderr


def test_a_command_without_server_does_not_advise_it():
    assert "--server" not in run("version", "--port", "7002").stderr


@pytest.mark.parametrize("name", ["hset", "LPUSH", "ping", "keys", "raftkv.status", "GET"])
def test_a_redis_command_leads_to_the_shell(name):
    result = run(name, "key")
    assert result.exit_code == 2
    assert f"`raftkv shell {name} " in result.stderr


def test_a_mistyped_command_still_leads_to_the_similar_one():
    assert "'health'" in run("helth").stderr


@pytest.mark.parametrize("words", ["lock job df -h", "lock job backup --help", "elect job backup -h db"])
def test_a_help_option_inside_the_locked_command_is_refused(words):
    """Otherwise cron would see success although nothing ran."""
    assert run(*words.split()).exit_code == 2
    assert checked("lock", "job", "--help").wants_help
    assert not checked("lock", "job", "--", "df", "-h").wants_help


def test_the_members_of_repeated_cluster_options_add_up():
    """The last one alone would create a cluster of its own."""

    def members(*lists):
        words = [word for each in lists for word in ("--cluster", each)]
        return ALL["node"].make_context("node", words).params["cluster"]

    assert list(members("a=h:1", "b=h:2,c=h:3", "a=h:1")) == ["a", "b", "c"]
    assert list(members("a=h:1", "b=h:2, a=h:1", "a=h:1,b=h:2")) == ["a", "b"]
    assert members("a=h:1", "a=h:2") is None
    assert members() is None


def test_a_log_level_may_be_written_in_capitals(tmp_path):
    """Python's own levels are."""
    (tmp_path / "node.toml").write_text('log_level = "WARNING"')
    for words in (["--log-level", "Warning"], ["--config", str(tmp_path / "node.toml")]):
        assert ALL["node"].make_context("node", words).params["log_level"] == "warning"


def test_the_benchmark_logs_in_only_to_a_named_server(monkeypatch, tmp_path):
    """Variables supply the password, but never select the cluster."""
    measured = []
    monkeypatch.setattr(benchmarks.quick, "callback", lambda server, **_: measured.append(server))
    monkeypatch.setenv("RAFTKV_SERVER", "h:2")
    monkeypatch.setenv("RAFTKV_PASSWORD", "secret")
    (tmp_path / "client.toml").write_text('user = "app"')
    run("bench", "quick", "--server", "h:1", "--config", str(tmp_path / "client.toml"))
    run("bench", "quick")
    assert run("bench", "quick", "--user", "app").exit_code == 2
    assert measured == ["raftkv://app:secret@h:1", None]


def test_a_password_goes_only_to_running_recorded_nodes(monkeypatch, tmp_path):
    """Any program may listen on the ports after the default one."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(default_server, "DirectConnection", lambda *_, **__: pytest.fail("a port was probed"))
    settings, directory = client_settings("raftkv://:secret@h:1"), default_server.DEFAULT_DIRECTORY
    assert default_server.development_nodes(settings) == []
    directory.mkdir()
    nodes = [registry.RunningNode(f"n{number}", 0, f"h:{number}", "", "") for number in (1, 2, 3)]
    (directory / registry.STATE_FILE).write_bytes(msgspec.json.encode(nodes))
    monkeypatch.setattr(registry, "is_running", lambda path: path.name == "n3")
    assert default_server.development_nodes(settings) == ["h:1", "h:3"]
    assert default_server.development_nodes(client_settings("raftkv://:secret@h:9")) == []
    monkeypatch.setenv("RAFTKV_DEVELOPMENT_DATA_DIR", "elsewhere")
    assert default_server.development_nodes(settings) == ["h:1", "h:3"]
    directory.rename("elsewhere")
    assert default_server.development_nodes(settings) == ["h:1", "h:3"]
