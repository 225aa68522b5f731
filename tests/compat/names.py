"""The public names, one line for each promise. Runs on both the release and today's code, each with its own `tests.documents`.

A compatible change only adds lines.
"""

import inspect
from inspect import Parameter

from raftkv.client.commands import Commands
from raftkv.kv.commands.table import SPECS
from raftkv_cli.config.options import settings_of
from raftkv_cli.main import main
from tests.documents import cli_reference, declarations, metrics_table, python_reference

_PLAIN = str | bytes | int | float | tuple | None


def public_names():
    """Return the lines of the Python API, the command line, the settings, the Redis commands and the metrics."""
    lines = set(_python_api())
    for path, command in cli_reference.commands():
        lines |= {path, *(f"{path} {name}" for each in command.params for name in each.opts if name.startswith("-"))}
    lines |= {f"setting {key}" for key in settings_of(main)}
    for name, spec in SPECS.items():
        lines |= {f"command {name}", *(f"command {name} {each.name}" for each in spec.subcommands)}
    for name, (kind, labels, _) in metrics_table.metrics().items():
        lines |= {f"{kind} {name}", *(f"{kind} {name} {label}" for label in labels)}
    return lines


def _python_api():
    for path, value in (*python_reference._exports(), ("client commands", Commands)):
        yield path
        if inspect.isfunction(value):
            yield from parameters(path, value)
            continue
        for base in value.__mro__[1:]:
            if base in python_reference._paths() or not base.__module__.startswith("raftkv"):
                yield f"{path} derives from {base.__name__}"
        if value.__name__ in python_reference._CONSTRUCTED:
            yield from parameters(path, value)
        for name in declarations.public_methods(value):
            yield f"{path}.{name}"
            if inspect.isfunction(method := getattr(value, name, None)) or inspect.ismethod(method):
                yield from parameters(f"{path}.{name}", method)


def parameters(path, function):
    """Yield each way in which a caller may pass or omit a parameter of `function`."""
    for place, each in enumerate(inspect.signature(function).parameters.values()):
        if each.kind in (Parameter.POSITIONAL_ONLY, Parameter.POSITIONAL_OR_KEYWORD):
            yield f"{path}({place}: {'_' if each.kind is Parameter.POSITIONAL_ONLY else each.name})"
        if each.kind in (Parameter.POSITIONAL_OR_KEYWORD, Parameter.KEYWORD_ONLY):
            yield f"{path}({each.name})"
        if each.kind in (Parameter.VAR_POSITIONAL, Parameter.VAR_KEYWORD):
            yield f"{path}({'*' if each.kind is Parameter.VAR_POSITIONAL else '**'})"
        if each.default is not Parameter.empty:
            yield f"{path}({each.name}={repr(each.default) if isinstance(each.default, _PLAIN) else '...'})"
