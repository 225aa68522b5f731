"""Settings as options, environment variables and file keys: their precedence and their error messages."""

import json
import subprocess
from pathlib import Path

import click
import pytest
from click.core import ParameterSource
from click.testing import CliRunner, Result
from hypothesis import given, settings
from hypothesis import strategies as st

from raftkv.errors import InvalidSettings
from raftkv.server.config.settings import Address, Limits, NodeSettings, Tuning, user_fields
from raftkv.support.text.toml import MAX_FILE_BYTES
from raftkv_cli.commands import cluster
from raftkv_cli.config.node_types import AddressType, ContactsType, MembersType, NameType
from raftkv_cli.config.options import Setting, as_text, found_in, settings_of
from raftkv_cli.main import main
from tests.cli.config.settings import EVERY, NAMES, WHOLE, Value, commands, parsed, some_values, told, toml
from tests.scale import scaled
from tests.tls.certificates import settings_for, write_certificates

SECRET = "correct horse battery staple"
PLAIN: dict[str, Value] = {"name": "n1", "data_dir": "data", "client": "127.0.0.1:7001", "peer": "127.0.0.1:7101",
                          "cluster": {"n1": "127.0.0.1:7101"}}  # fmt: skip
"""A node that has all that it can by default."""

every_setting = pytest.mark.parametrize(("path", "setting"), EVERY, ids=NAMES)


@pytest.fixture(autouse=True)
def _no_settings_of_this_process(monkeypatch: pytest.MonkeyPatch) -> None:
    for setting in settings_of(main).values():
        monkeypatch.delenv(setting.variable, raising=False)
    monkeypatch.delenv("RAFTKV_CONFIG", raising=False)


def run(*arguments: str, **environment: str) -> Result:
    """What `raftkv` does with `arguments`, in this process."""
    return CliRunner().invoke(main, list(arguments), env=environment)


def written(directory: Path, text: str | bytes, name: str = "raftkv.toml") -> Path:
    """A settings file with `text`."""
    path = directory / name
    path.write_bytes(text if isinstance(text, bytes) else text.encode())
    return path


def test_a_number_that_is_too_long_to_be_shown_is_refused(tmp_path: Path) -> None:
    """Found by changed bytes: Python reads a hexadecimal number of any length, and shows none of more than some thousand digits."""
    file = written(tmp_path, "compact_bytes = 0x1" + "0" * 5000)
    result = run("config", "check", "--config", str(file))
    assert result.exit_code == 1, result.output
    assert "compact_bytes" in result.output
    assert "20001 bits" in result.output


def test_a_hold_below_the_oldest_live_version_is_refused_with_its_upgrade_step(tmp_path: Path) -> None:
    result = run("config", "check", "--config", str(written(tmp_path, toml(PLAIN | {"max_machine_version": 9}))))
    assert result.exit_code == 1
    assert "set it to that, or remove it" in " ".join(result.output.split())


def test_every_node_field_is_a_setting() -> None:
    """An option of `raftkv node` is a setting in three places, but for the file itself and for what only another program says."""
    others = {str(one.name) for one in main.commands["node"].params if not isinstance(one, Setting)}
    assert others == {"config", "stop_at_end_of_input"}
    for command in ("check", "show"):
        group = main.commands["config"]
        assert isinstance(group, click.Group)
        assert set(settings_of(group.commands[command])) == set(settings_of(main.commands["node"]))


@every_setting
def test_the_names_of_a_setting_correspond(path: tuple[str, ...], setting: Setting) -> None:
    """Option, variable and key are made from each other by one rule, and the setting says what it is."""
    table, _, name = setting.key.rpartition(".")
    assert setting.opts[0] == "--" + name.replace("_", "-")
    assert setting.variable == "_".join(["RAFTKV", *filter(None, [table.upper(), name.upper()])])
    assert setting.help


def test_a_setting_is_the_same_in_every_command() -> None:
    """Commands that share a key share its type, bounds and default, and no two settings share a variable."""
    by_key: dict[str, set[str]] = {}
    for _, setting in EVERY:
        same = (setting.variable, setting.type.to_info_dict(), setting.default)
        by_key.setdefault(setting.key, set()).add(repr(same))
    assert {key: len(found) for key, found in by_key.items()} == dict.fromkeys(by_key, 1)
    variables = [setting.variable for setting in settings_of(main).values()]
    assert len(variables) == len(set(variables))


@pytest.mark.long
@pytest.mark.sample(120)
@every_setting
def test_the_option_counts_before_the_variable_before_the_file(
    path: tuple[str, ...], setting: Setting, tmp_path: Path
) -> None:
    """Of two places that differ, the one that counts more has its way, whichever value it has; without any there is the default."""
    values = some_values(setting)
    assert len(values) > 1 or setting.key == "max_machine_version"
    for value in values:
        other = next((one for one in values if one != value), value)
        file = written(tmp_path, toml({setting.key: value}))
        other_file = written(tmp_path, toml({setting.key: other}), "other.toml")
        variable, other_variable = ({setting.variable: as_text(one)} for one in (value, other))
        options = setting.as_options(value)
        text = as_text(value)
        assert told(parsed(path, *options, environment=other_variable, file=other_file), setting) == (
            text,
            ParameterSource.COMMANDLINE,
        )
        assert told(parsed(path, environment=variable, file=other_file), setting) == (text, ParameterSource.ENVIRONMENT)
        assert told(parsed(path, file=file), setting) == (text, ParameterSource.DEFAULT_MAP)
    if not setting.required:
        default = None if setting.default is None else as_text(setting.default)
        assert told(parsed(path), setting) == (default, ParameterSource.DEFAULT)
        assert told(parsed(path, environment={setting.variable: ""}), setting) == (default, ParameterSource.DEFAULT)


CHECKED = [(path, one) for path, one in EVERY if not isinstance(one.type, click.Path | click.types.StringParamType)]
"""Settings that not any string can be the value of."""


@pytest.mark.long
@pytest.mark.parametrize(
    ("path", "setting"), CHECKED, ids=[name for name, one in zip(NAMES, EVERY, strict=True) if one in CHECKED]
)
def test_a_value_that_cannot_be_used_is_refused_by_where_it_came_from(
    path: tuple[str, ...], setting: Setting, tmp_path: Path
) -> None:
    """The error names the key and the file, the variable, or the option."""
    wrong: Value = {"n1": "~"} if isinstance(setting.type, MembersType) else "~:0"
    file = written(tmp_path, toml({setting.key: wrong}))
    with pytest.raises(InvalidSettings, match=f"{setting.key} in {file}"):
        found_in(parsed(path, file=file)).raise_problems()
    with pytest.raises(InvalidSettings, match=setting.variable):
        found_in(parsed(path, environment={setting.variable: as_text(wrong)})).raise_problems()
    if not setting.is_flag:
        with pytest.raises(InvalidSettings, match=setting.opts[0]):
            found_in(parsed(path, setting.opts[0], as_text(wrong))).raise_problems()


def test_no_setting_is_what_container_systems_set_by_themselves(monkeypatch: pytest.MonkeyPatch) -> None:
    """Variables that describe a service named raftkv or raftkv-* are ignored without a warning."""
    variables = [
        "SERVICE_HOST",
        "SERVICE_PORT",
        "SERVICE_PORT_CLIENT",
        "PORT",
        "PORT_7001_TCP",
        "PORT_7001_TCP_ADDR",
        "CLIENT_PORT",
    ]
    variables += ["PEER_SERVICE_HOST", "PEER_PORT_7101_TCP_PROTO", "ENV_PATH"]
    assert {f"RAFTKV_{name}" for name in variables}.isdisjoint(
        setting.variable for setting in settings_of(main).values()
    )
    result = run("config", "check", *_options(PLAIN), **{f"RAFTKV_{name}": "tcp://10.0.0.1:7001" for name in variables})
    assert (result.exit_code, result.output.count("\n")) == (0, 1), result.output


def test_a_variable_that_is_no_setting_is_warned_of() -> None:
    """`config check` names it and the one that was perhaps meant, never what it holds, and it is no problem."""
    result = run("config", "check", *_options(PLAIN), RAFTKV_COMPACT_ENTRYS="5", RAFTKV_FOO=SECRET)
    assert result.exit_code == 0, result.output
    assert "RAFTKV_COMPACT_ENTRYS is not a setting; did you mean RAFTKV_COMPACT_ENTRIES?" in result.output
    assert "RAFTKV_FOO is not a setting\n" in result.output
    assert SECRET not in result.output


def _options(values: dict[str, Value]) -> list[str]:
    known = settings_of(main)
    return [part for key, value in values.items() for part in known[key].as_options(value)]


def started_with(path: Path) -> NodeSettings:
    """The settings that a node has from the file at `path` alone."""
    from raftkv_cli.commands.node import settings_from

    return settings_from(parsed(("node",), file=path))


def test_only_an_unset_election_timeout_adapts(tmp_path: Path) -> None:
    """A value that equals the default is fixed too."""
    unset = started_with(written(tmp_path, toml(PLAIN))).tuning
    given = started_with(written(tmp_path, toml(PLAIN | {"election_timeout_ms": 1000}))).tuning
    assert (unset.election_ticks, unset.min_election_ticks) == (50, 15)
    assert (given.election_ticks, given.min_election_ticks) == (50, None)
    assert (Tuning().min_election_ticks, Tuning(election_timeout_ms=1000).min_election_ticks) == (15, None)


@pytest.mark.long
def test_a_file_alone_is_enough(tmp_path: Path) -> None:
    """Each field that users may set comes from the file, and the secret and the paths are looked for beside it."""
    for name in ("secret", "password", "backup-key"):
        (tmp_path / name).write_text(SECRET)
    tls = settings_for(write_certificates(tmp_path, hosts=("a", "b")))
    more = {"password_file": "password", "backup_to": "backups", "backup_key_file": "backup-key"}
    more |= {"followers_as_masters": True, "script_timeout_ms": 700, "script_memory_bytes": "9MB"}
    more |= {"emulate_redis": "7.4"}
    more |= {"sentinel": "127.0.0.1:26379", "history_ms": 0, "history_bytes": "2MB", "quota_bytes": "8MB"}
    more |= {"backup_every_ms": 5_000, "backup_keep": 3, "tls_auth_clients": True, "notify_keyspace_events": "KEA"}
    node = started_with(written(tmp_path, toml(WHOLE | more | {key: path.name for key, path in tls.items()})))
    assert node == NodeSettings(
        name="n1",
        data_dir=Path("/no such place/data"),
        client=Address("127.0.0.1", 7001),
        peer=Address("127.0.0.1", 7101),
        admin=Address("127.0.0.1", 7201),
        sentinel=Address("127.0.0.1", 26379),
        advertise_client=Address("a", 1),
        advertise_peer=Address("b", 2),
        cluster_name="c",
        cluster={"n1": Address("b", 2), "n2": Address("127.0.0.1", 7102)},
        initial_cluster_state="existing",
        restored=True,
        trust_copy="copy-1f0c93ab",
        secret=SECRET.encode(),
        second_secret=SECRET.encode(),
        password=SECRET.encode(),
        insecure=True,
        **tls,
        tls_auth_clients=True,
        notify_keyspace_events="KEA",
        followers_as_masters=True,
        emulate_redis="7.4",
        backup_to=str(tmp_path / "backups"),
        backup_key=SECRET.encode(),
        log_format="json",
        log_level="debug",
        limits=Limits(
            max_connections=11,
            max_output_bytes=20_000_000,
            max_bytes_in_flight=30_000_000,
            request_timeout_ms=400,
            script_timeout_ms=700,
            script_memory_bytes=9 << 20,
        ),
        tuning=Tuning(
            election_timeout_ms=500,
            compact_entries=9,
            compact_bytes=99,
            snapshot_bytes_per_second=7_000_000,
            leader_priority=20,
            leader_moves_after_ms=2_000,
            remove_member_after_ms=6_000,
            min_voters=5,
            backup_every_ms=5_000,
            backup_keep=3,
            history_ms=0,
            history_bytes=2 << 20,
            quota_bytes=8 << 20,
        ),
    )
    least = started_with(written(tmp_path, toml(PLAIN)))
    alone = {key: value for key, value in PLAIN.items() if key != "cluster"}
    joining = started_with(written(tmp_path, toml(alone | {"join": "a:1", "standby": True, "voters": 3})))
    assert (joining.join, joining.standby, joining.voters) == ((Address("a", 1),), True, 3)
    contradictory = "join", "standby", "voters", "tls_optional", "backup_log_ms", "restore_if_empty", "take_over"
    for changed, by_default in ((node, least), (node.limits, least.limits), (node.tuning, least.tuning)):
        for field in user_fields(type(changed)):
            if field.name not in (*PLAIN, *contradictory, "max_machine_version"):  # that has only one value
                assert getattr(changed, field.name) != getattr(by_default, field.name), "this test forgets a setting"


def test_a_file_turns_on_the_continuous_backup(tmp_path: Path) -> None:
    continuous = {"backup_to": "backups", "backup_log_ms": "1s", "restore_if_empty": True}
    single = started_with(written(tmp_path, toml(PLAIN | continuous)))
    assert (single.tuning.backup_log_ms, single.restore_if_empty) == (1000, True)


def test_a_secret_is_not_in_what_settings_print(tmp_path: Path) -> None:
    """Neither `config show`, nor an error, nor the settings as a text have it."""
    (tmp_path / "secret").write_text(SECRET)
    path = written(tmp_path, toml(WHOLE))
    assert SECRET not in repr(started_with(path))
    for command in (
        ["config", "show"],
        ["config", "show", "--json"],
        ["config", "check"],
        ["config", "check", "--name", "n9"],
    ):
        result = run(*command, "--config", str(path))
        assert SECRET not in result.output
        assert "secret" in result.output or command[1] == "check"


BAD_FILES = [
    ("name = n1", ["is not TOML", "line 1"]),
    ('name = "a"\n\n\nname = "b"', ["is not TOML", "line 4"]),
    ("[cluster]\n[cluster]", ["is not TOML", "line 2"]),
    (b'\nname = "\xff"', ["line 2", "UTF-8"]),
    ("compact_bytes = " + "9" * 5000, ["number that is too long"]),
    ("name = " + "[" * 5000, ["nested too deep"]),
    ("#" * (MAX_FILE_BYTES + 1), [f"limit of {MAX_FILE_BYTES} bytes"]),
    ("compact_entrys = 5", ["compact_entrys in", "did you mean compact_entries?"]),
    ("compact-entries = 5", ["did you mean compact_entries?"]),
    (f'secret = "{SECRET}"', ["secret in", "did you mean secret_file?"]),
    ("xyzzy = 5", ["xyzzy in", "config show"]),
    ('"a\\nb" = 5', [r"'a\nb' in", "is not a setting"]),
    ('compact_entries = "5"', ["compact_entries in", "is a string", "an integer, without quotes"]),
    ("compact_entries = true", ["is true or false", "an integer"]),
    ("compact_entries = 5.0", ["is a float", "an integer"]),
    ("compact_entries = 0", ["compact_entries in", "1<=x<=1000000000"]),
    ("insecure = 1", ["is an integer", "true or false, without quotes"]),
    ("name = 1", ["is an integer", "a string in quotes"]),
    ("name = 2026-01-01", ["is a date or time"]),
    ("name = ['n1']", ["is a list"]),
    ('client = "7001"', ["client in", "HOST:PORT"]),
    ('log_level = "loud"', ["log_level in", "'loud'", "'warning'"]),
    ('cluster = "n1=h:1"', ["cluster in", "[cluster]", 'NAME = "HOST:PORT"']),
    ("[cluster]\nn1 = 7101", ["cluster in", "n1", "HOST:PORT"]),
    ("[cluster]", ["cluster in", "names 0 nodes"]),
    ('[cluster]\nn1 = "h:1"\nlog_level = "info"', ["address of log_level", "write settings above the first table"]),
    ('[cluster]\nn1 = "h:1"\nadmin = "h:3"', ["admin in", "write settings above the first table"]),
    ("[limits]\nmax_connections = 5", ["limits in", "max_connections in", "above the first table, not in [limits]"]),
    ("development = 3", ["development in", "[development]"]),
    ("[development]\nnodes = 8", ["development.nodes in", "1<=x<=7"]),
    ("[development]\nnode = 3", ["[development]", "did you mean nodes?"]),
    ('[development]\nlog_level = "info"', ["not a setting of this table", "above the first table"]),
    ('[development]\ndata_dir = "x"\n[developement]', ["did you mean development?"]),
]


@pytest.mark.parametrize(("text", "says"), BAD_FILES)
@pytest.mark.long
def test_a_file_that_cannot_be_used_says_why(text: str | bytes, says: list[str], tmp_path: Path) -> None:
    """The error names the file, the key or the line, what is there and what should be; nothing that may be a secret is shown."""
    path = written(tmp_path, text)
    others = {key: value for key, value in PLAIN.items() if key.encode() not in path.read_bytes()}
    result = run("config", "check", "--config", str(path), *_options(others))
    assert result.exit_code == 1, result.output
    for part in (*says, str(path)):
        assert part in result.output
    assert SECRET not in result.output
    for words in {words for words, _ in EVERY} - {("config", "check")}:
        refused = run(*words, "--config", str(path))
        assert (refused.exit_code, says[0] in refused.output) == (2, True), refused.output


def test_all_problems_of_a_file_are_said_at_once(tmp_path: Path) -> None:
    """Together with those of variables and options, and with what is missing; what has a problem is not missing as well."""
    path = written(
        tmp_path,
        'nam = "n1"\nclient = "x"\ncompact_bytes = "5"\n[cluster]\nn1 = "h"\nn2 = "h:0"\n[development]\nnodes = 0',
    )
    result = run("config", "check", "--config", str(path), "--log-level", "loud", RAFTKV_MAX_CONNECTIONS="many")
    assert result.exit_code == 1
    expected = ["nam in", "client in", "compact_bytes in", "address of n1", "address of n2", "development.nodes in", "--log-level",
                "RAFTKV_MAX_CONNECTIONS", "--name is missing", "--data-dir is missing", "--peer is missing"]  # fmt: skip
    assert len(result.output.splitlines()) == len(expected), result.output
    for part in expected:
        assert part in result.output


def test_a_file_with_very_many_problems_is_not_shown_whole(tmp_path: Path) -> None:
    """Fifty are said, and how many more there are."""
    path = written(tmp_path, "".join(f"x{number} = 1\n" for number in range(3000)))
    result = run("config", "check", "--config", str(path), *_options(PLAIN))
    assert (result.exit_code, len(result.output.splitlines())) == (1, 51)
    assert "has 2950 more problems" in result.output


@pytest.mark.parametrize("place", ["no-such-file", "."])
def test_a_file_that_cannot_be_read_is_named(place: str, tmp_path: Path) -> None:
    """By whichever of the two ways it is named; nothing is said to be missing then, since it may be there."""
    path = tmp_path / place
    for result in (run("config", "check", "--config", str(path)), run("config", "check", RAFTKV_CONFIG=str(path))):
        assert result.exit_code == 1
        assert result.output.startswith(f"the settings file {path} cannot be read: ")
        assert result.output.count("\n") == 1
    assert run("node", "--config", str(path)).exit_code == 2


def test_there_is_one_file(tmp_path: Path) -> None:
    """Two are refused, and the option counts before the variable; a path in the variable may have any characters."""
    strange = tmp_path / "a b:c;d"
    strange.mkdir()
    path, other = written(tmp_path, toml({**PLAIN, "name": "a"})), written(strange, toml({**PLAIN, "name": "b"}))
    twice = run("config", "check", "--config", str(path), "--config", str(other))
    assert (twice.exit_code, "given 2 times" in twice.output) == (1, True)
    assert shown(RAFTKV_CONFIG=str(other))["name"] == ("b", f"{other}: name")
    assert shown("--config", str(path), RAFTKV_CONFIG=str(other))["name"] == ("a", f"{path}: name")


def shown(*options: str, **environment: str) -> dict[str, tuple[object, str]]:
    """What `config show --json` says: by setting, the value and where it came from."""
    result = run("config", "show", "--json", *options, **environment)
    assert result.exit_code == 0, result.output
    return {row["setting"]: (row["value"], row["source"]) for row in json.loads(result.stdout)}


def test_show_says_where_each_value_comes_from(tmp_path: Path) -> None:
    """Every setting of a node is there, with its value as a file would have it; the table and the JSON say the same."""
    path = written(tmp_path, toml({"name": "n1", "cluster": {"n1": "h:1"}, "compact_bytes": 99}))
    options, environment = ["--config", str(path), "--log-level", "debug"], {"RAFTKV_COMPACT_BYTES": "98"}
    rows = shown(*options, **environment)
    assert list(rows) == list(settings_of(main.commands["node"]))
    assert rows["name"] == ("n1", f"{path}: name")
    assert rows["cluster"] == ({"n1": "h:1"}, f"{path}: cluster")
    assert rows["compact_bytes"] == (98, "environment variable RAFTKV_COMPACT_BYTES")
    assert rows["log_level"] == ("debug", "flag --log-level")
    assert rows["insecure"] == (False, "default")
    assert rows["client"] == (None, "not set")
    table = run("config", "show", *options, **environment).stdout.splitlines()
    assert table[0].split() == ["SETTING", "VALUE", "SOURCE"]
    for line, (key, (value, source)) in zip(table[1:], rows.items(), strict=True):
        text = "-" if value is None else "n1=h:1" if isinstance(value, dict) else as_text(value)
        assert line.split(maxsplit=2) == [key, text, source]


@pytest.mark.parametrize(
    ("changes", "says"),
    [
        ({"cluster": None}, ["data is empty: give the initial members with --cluster"]),
        ({"cluster": {"n2": "h:1"}}, ["name in FILE is n1, which cluster in FILE does not list"]),
        ({"cluster": {"n1": "h:1"}}, ["cluster in FILE says", "peer in FILE is 127.0.0.1:7101"]),
        (
            {"client": "10.0.0.1:1", "peer": "10.0.0.1:2"},
            ["client in FILE is 10.0.0.1:1", "peer in FILE is 10.0.0.1:2", "--secret-file"],
        ),
        ({"secret_file": "short"}, ["secret_file in FILE holds fewer than 16 bytes"]),
        ({"secret_file": "no-such-file"}, ["secret_file in FILE", "cannot be read"]),
        ({"data_dir": "short/data"}, ["data directory", "short is not a directory"]),
        ({"data_dir": "short"}, ["data_dir in FILE"]),
        ({"data_dir": "."}, ["holds files that do not belong to a node", "choose an empty directory"]),
    ],
)
def test_settings_that_do_not_fit_are_called_by_where_they_came_from(
    changes: dict[str, Value | None], says: list[str], tmp_path: Path
) -> None:
    """A contradiction names both settings with their places, and the check finds it without making or changing anything."""
    (tmp_path / "short").write_text("guess me")
    path = written(tmp_path, toml({key: value for key, value in {**PLAIN, **changes}.items() if value is not None}))
    before = sorted(tmp_path.iterdir())
    result = run("config", "check", "--config", str(path))
    assert result.exit_code == 1, result.output
    for part in says:
        assert part.replace("FILE", str(path)) in result.output
    assert sorted(tmp_path.iterdir()) == before


def test_a_contradiction_between_places_names_each() -> None:
    """An option and a variable that do not fit each other."""
    result = run("node", *_options(PLAIN)[:-2], RAFTKV_CLUSTER="n2=h:1")
    assert result.exit_code == 2
    assert "--name is n1, which RAFTKV_CLUSTER does not list" in result.output


def test_a_good_check_touches_nothing(tmp_path: Path) -> None:
    """It says so, with exit code 0, and the data directory is not made."""
    result = run("config", "check", "--config", str(written(tmp_path, toml(PLAIN))))
    says = "no problem found: n1 of the cluster raftkv, one of 1 initial members, clients at 127.0.0.1:7001\n"
    assert (result.exit_code, result.output) == (0, says)
    assert [path.name for path in tmp_path.iterdir()] == ["raftkv.toml"]


def test_a_whole_cluster_hands_settings_to_its_nodes(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """`raftkv cluster start` passes on exactly the settings that it was given, from any source."""
    told_to_nodes: list[tuple[str, ...]] = []

    def stop_here(directory: Path, ports: object, extra: tuple[str, ...]) -> None:
        told_to_nodes.append((str(directory), *extra))
        raise InvalidSettings("enough")

    monkeypatch.setattr(cluster, "plan", stop_here)
    text = 'insecure = true\nname = "n7"\ndata_dir = "of one node"\n[development]\nnodes = 1\ndata_dir = "here"\nbase_port = 29123\n'
    result = run(
        "cluster", "start", "--config", str(written(tmp_path, text)), "--log-level", "debug", RAFTKV_COMPACT_ENTRIES="7"
    )
    assert "enough" in result.output
    assert told_to_nodes == [(str(tmp_path / "here"), "--insecure", "--log-level", "debug", "--compact-entries", "7")]


def test_settings_of_this_process_do_not_reach_the_nodes_that_it_starts(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A node that another command starts gets its settings on its command line only."""
    from raftkv_cli.devcluster.processes import NodeProcess, Ports, plan

    seen: list[dict[str, str]] = []

    class Recorded:
        def __init__(self, command: list[str], *, env: dict[str, str], **others: object) -> None:
            seen.append(env)

    monkeypatch.setenv("RAFTKV_ADVERTISE_CLIENT", "elsewhere:1")
    monkeypatch.setenv("RAFTKV_CONFIG", "no-such-file")
    monkeypatch.setenv("NOT_A_SETTING", "1")
    monkeypatch.setattr(subprocess, "Popen", Recorded)
    [spec] = plan(tmp_path, Ports([1], [2], [3]))
    NodeProcess(spec, [spec], subprocess.PIPE)
    assert [name for name in seen[0] if name.startswith("RAFTKV_")] == []
    assert seen[0]["NOT_A_SETTING"] == "1"


_NAMES = st.from_regex(r"[A-Za-z0-9][A-Za-z0-9._-]{0,62}", fullmatch=True)
_HOSTS = st.from_regex(r"[a-z0-9-]{1,20}(\.[a-z0-9-]{1,20}){0,2}|[0-9a-f:]{2,20}", fullmatch=True)
_ADDRESSES = st.builds(Address, _HOSTS, st.integers(1, 65535)).map(str)


def _valid(setting: Setting) -> st.SearchStrategy[Value]:
    """Any value of `setting`, as TOML has it."""
    kind = setting.type
    if isinstance(kind, click.IntRange):
        return st.integers(
            kind.min if kind.min is None else int(kind.min), kind.max if kind.max is None else int(kind.max)
        )
    if isinstance(kind, MembersType):
        return st.lists(
            st.tuples(_NAMES, _ADDRESSES), min_size=1, max_size=7, unique_by=(lambda one: one[0], lambda one: one[1])
        ).map(dict)
    if isinstance(kind, AddressType | ContactsType):
        return _ADDRESSES
    if isinstance(kind, NameType):
        return _NAMES
    if isinstance(kind, click.Path):
        letters = st.characters(codec="utf-8", exclude_categories=["C"], exclude_characters="/.")
        return st.text(letters, min_size=1, max_size=20).map("/no such place/{}".format)
    return st.sampled_from(some_values(setting))


@settings(deadline=None, max_examples=scaled(60))
@given(
    st.fixed_dictionaries({}, optional={key: _valid(one) for key, one in settings_of(main.commands["node"]).items()})
)
@pytest.mark.long
def test_options_variables_and_file_give_the_same_settings(
    tmp_path_factory: pytest.TempPathFactory, values: dict[str, Value]
) -> None:
    """Any settings give the same from options, from variables and from a file, and all come through."""
    known = settings_of(main.commands["node"])
    file = written(tmp_path_factory.getbasetemp(), toml(values))
    contexts = [
        parsed(("node",), *[part for key, value in values.items() for part in known[key].as_options(value)]),
        parsed(("node",), environment={known[key].variable: as_text(value) for key, value in values.items()}),
        parsed(("node",), file=file),
    ]
    assert contexts[0].params == contexts[1].params == contexts[2].params
    for ctx in contexts:
        assert found_in(ctx).problems == []
        for key, value in values.items():
            assert told(ctx, known[key])[0] == as_text(value)


def test_every_command_that_has_settings_takes_a_file() -> None:
    """No setting has a key in a file for a command that cannot be told one."""
    for path, command in commands():
        if any(isinstance(one, Setting) for one in command.params):
            assert "config" in [one.name for one in command.params], path
