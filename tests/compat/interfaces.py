"""Lists what raftkv offers outside Python, one fact in each line of text. Runs on both the release and today's code."""

import configparser
import contextlib
import http.client
import json
import re

import click
from click.testing import CliRunner
from msgspec import inspect

from tests.compat.nodes import DEADLINE_S, NodeProcess, call, free_address, wait_until


def command_line_facts(command, path="raftkv"):
    """Commands, the order of their arguments, and their options with defaults, choices and environment variables."""
    yield path
    for place, argument in enumerate(one for one in command.params if isinstance(one, click.Argument)):
        yield f"{path}: argument {place} takes {'many' if argument.nargs == -1 else argument.nargs}"
        yield from (f"{path}: argument {place} accepts {choice}" for choice in getattr(argument.type, "choices", ()))
    for option in (one for one in command.params if isinstance(one, click.Option)):
        variables = [option.envvar] if isinstance(option.envvar, str) else option.envvar or []
        facts = [
            "is a switch" if option.is_flag else "takes a value",
            *(["can be repeated"] if option.multiple else []),
        ]
        facts += [f"reads {name}" for name in variables] + [
            f"accepts {choice}" for choice in getattr(option.type, "choices", ())
        ]
        facts += [] if option.required else ["is optional"]
        if (
            isinstance(option.default, str | int | float) and not option.is_flag and "--jobs" not in option.opts
        ):  # one for each processor
            facts.append(f"defaults to {option.default}")
        yield from (f"{path} {flag} {fact}" for flag in (*option.opts, *option.secondary_opts) for fact in facts)
    for name in getattr(command, "commands", ()):
        yield from command_line_facts(command.commands[name], f"{path} {name}")


def project_facts(root):
    """Make targets and their variables, extras, and entry points."""
    makefile = (root / "Makefile").read_text()
    targets = [name for line in re.findall(r"^([a-z][\w -]*):(?!=)", makefile, re.MULTILINE) for name in line.split()]
    yield from (f"make {target}" for target in targets)
    yield from (f"make variable {name}" for name in re.findall(r"^(\w+) \?=", makefile, re.MULTILINE))
    setup = configparser.ConfigParser(interpolation=None)
    setup.read(root / "setup.cfg")
    yield from (f"extra {name}" for name in setup["options.extras_require"])
    for group, entries in setup["options.entry_points"].items():
        yield from (f"entry point {group} {name}" for name in re.findall(r"(\S+) =", entries))


def type_facts(types):
    """The JSON fields of commands that take too long to run, or that print some fields only when something is wrong."""
    for command, kind in types.items():
        yield from _type_fields(inspect.type_info(kind), f"json of {command}: ")


def _type_fields(kind, path):
    if isinstance(kind, inspect.StructType | inspect.DataclassType):
        for place, field in enumerate(kind.fields):
            name = f"{path}[{place}]" if getattr(kind, "array_like", False) else f"{path}.{field.encode_name}"
            yield name
            yield from _type_fields(field.type, name)
    for part in (
        *getattr(kind, "types", ()),
        *(getattr(kind, name) for name in ("item_type", "value_type") if hasattr(kind, name)),
    ):
        yield from _type_fields(part, path)


def _json_fields(value, path):
    """Each field, with the type of its value unless that is null."""
    if isinstance(value, dict):
        for name, part in value.items():
            yield f"{path}.{name}"
            yield from _json_fields(part, f"{path}.{name}")
    elif isinstance(value, list):
        for part in value:
            yield from _json_fields(part, f"{path}[]")
    elif value is not None:
        yield f"{path} is {'text' if isinstance(value, str) else 'a boolean' if isinstance(value, bool) else 'a number'}"


def running_facts(main, directory):
    """What two running nodes and the command line answer."""
    with NodeProcess(directory, "n1") as first, NodeProcess(directory, "n2") as second:
        nodes = {node.name: node for node in (first, second)}
        for node in nodes.values():
            node.start("--cluster", f"n1={first.peer},n2={second.peer}")
        for node in nodes.values():
            node.wait_until_serving()
            call(node.client, "SET key value EX 1000", "GET key")
        wait_until(
            "the nodes' reports",
            lambda: all(row["digest"] for node in nodes.values() for row in node.status()["nodes"]),
        )
        for node in nodes.values():
            yield from _redis_facts(node)
            yield from _http_facts(node)
        server = f"--server {first.client}"
        yield from _exit_codes(main, server)
        for command in ("status", "member list", "autopilot status"):
            yield from _json_facts(main, command, server)
        yield from _json_facts(main, "member plan", f"--demote {first.status()['leader']} {server}")
        yield from _json_facts(main, "leader transfer", server)
        first.stop()
    yield from _json_facts(main, "wal inspect", str(first.data_dir))
    yield from _json_facts(main, "recover --show", f"--data-dir {first.data_dir}")
    yield from _json_facts(main, "config show", "")
    for row in json.loads(CliRunner().invoke(main, "config show --json").stdout):
        yield f"setting {row['setting']} defaults to {row['value']}"


def _json_facts(main, command, arguments):
    result = CliRunner().invoke(main, f"{command} {arguments} --json")
    assert result.exit_code == 0, result.output
    yield from _json_fields(json.loads(result.stdout), f"output of {command}: ")


def _exit_codes(main, server):
    for command in (
        "get key",
        "get absent",
        "set key 1 --nx",
        "set absent 1 --xx",
        "incr key",
        "del absent",
        "get",
        "member remove n9",
    ):
        yield f"exit code of {command}: {CliRunner().invoke(main, f'{command} {server}').exit_code}"
    for command in ("--version", "--help", "nonsense", "config check"):
        yield f"exit code of {command}: {CliRunner().invoke(main, command).exit_code}"
    yield f"exit code without a node: {CliRunner().invoke(main, f'get key --timeout 0.2 --server {free_address()}').exit_code}"


def _redis_facts(node):
    commands, info, settings, hello, client = call(
        node.client, "COMMAND", "INFO everything", "CONFIG GET *", "HELLO 2", "CLIENT INFO"
    )
    for command in commands:
        yield from (f"command {one[0].decode()} with keys {one[3:6]}" for one in (command, *command[9]))
    section = ""
    for line in info.decode().splitlines():
        if line.startswith("#"):
            section = line[2:]
        elif line and not line.startswith(
            ("cmdstat_", "errorstat_", "latency_percentiles_")
        ):  # these depend on what was called
            name, _, value = line.partition(":")
            yield f"INFO {section} {name}"
            yield from (f"INFO {section} {name} {part}" for part in re.findall(r"(?:^|,)(\w+)=", value))
    yield from (f"CONFIG GET {name.decode()}" for name in settings[::2])
    yield from (f"HELLO {name.decode()}" for name in hello[::2])
    yield from (f"CLIENT INFO {name}" for name in re.findall(r"([\w-]+)=", client.decode()))
    yield from _json_fields(node.status(), "RAFTKV.STATUS: ")


def _http_facts(node):
    for route in ("/livez", "/readyz", "/status", "/metrics"):
        for method in ("HEAD", "GET"):
            with contextlib.closing(http.client.HTTPConnection(node.admin, timeout=DEADLINE_S)) as connection:
                connection.request(method, route)
                response = connection.getresponse()
                body = response.read().decode()
                yield f"{method} {route}: {response.status} {response.headers.get_content_type()}"
        if route == "/status":
            yield from _json_fields(json.loads(body), "GET /status: ")
    yield from (f"metric {name} is a {kind}" for name, kind in re.findall(r"^# TYPE (\S+) (\S+)", body, re.MULTILINE))
    for name, labels in re.findall(r"^(\w+)\{(.*)\}", body, re.MULTILINE):
        yield from (f"metric {name} has the label {label}" for label in re.findall(r'(\w+)="', labels))
