"""`raftkv bench`: `load`, and the commands of `raftkv_bench` with the usual login and TLS options added to `quick`."""

import copy
from typing import Any

import click
from click.core import ParameterSource

from raftkv_bench import command as benchmarks
from raftkv_cli.commands.bench_load import load
from raftkv_cli.config.file import config_option
from raftkv_cli.config.login_options import login_options
from raftkv_cli.config.server_option import tls_options


@login_options
@tls_options
@config_option
def _measure(**options: Any) -> None:
    click.get_current_context().invoke(benchmarks.quick, **options)


_CREDENTIALS = click.command()(_measure).params


@click.command(help=benchmarks.quick.help, params=[*benchmarks.quick.params, *_CREDENTIALS])
@click.pass_context
def quick(ctx: click.Context, /, **options: Any) -> None:
    """Only --server selects a running cluster, so that no variable or settings file puts load on one by accident."""
    if options["server"] is not None:
        _measure(**options)
        return
    for option in _CREDENTIALS:
        options.pop(str(option.name), None)
        if ctx.get_parameter_source(str(option.name)) is ParameterSource.COMMANDLINE:
            raise click.UsageError(f"{option.opts[0]} is for a running cluster; name that with --server")
    ctx.invoke(benchmarks.quick, **options)


bench = copy.copy(benchmarks.bench)
bench.commands = {**bench.commands, "quick": quick, "load": load}
