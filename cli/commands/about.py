"""`raftkv help` and `raftkv version`."""

import click

import raftkv
from raftkv_cli.arguments import subcommand_context


@click.command("help")
@click.argument("names", nargs=-1, metavar="[COMMAND…]")
@click.pass_context
def show_help(ctx: click.Context, /, names: tuple[str, ...]) -> None:
    """Describe a command and all of its options."""
    described = ctx.find_root()
    for name in names:
        inner = subcommand_context(described, name)
        if inner is None:
            raise click.UsageError(f"No such command {name!r}.", described)
        described = inner
    click.echo(described.get_help())


@click.command()
def version() -> None:
    """Print the version of this program."""
    click.echo(f"raftkv, version {raftkv.__version__}")
