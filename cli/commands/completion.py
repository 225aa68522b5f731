"""`raftkv completion`: print a shell completion script."""

from typing import Final

import click
from click.shell_completion import get_completion_class

PROGRAM: Final = "raftkv"
VARIABLE: Final = "_RAFTKV_COMPLETE"
"""The environment variable through which the script asks click for completions."""


@click.command(short_help="Print a shell completion script.")
@click.argument("name", metavar="SHELL", type=click.Choice(["bash", "zsh", "fish"]))
@click.pass_context
def completion(ctx: click.Context, name: str) -> None:
    """Print a script that enables tab completion of raftkv in SHELL.

    SHELL is bash, zsh or fish. To install the script:

    \b
    bash  in ~/.bashrc:  eval "$(raftkv completion bash)"
    zsh   in ~/.zshrc, after compinit:  eval "$(raftkv completion zsh)"
    fish  raftkv completion fish > ~/.config/fish/completions/raftkv.fish
    """
    made = get_completion_class(name)
    if made is None:
        raise click.ClickException(f"the installed version of click has no completion script for {name}")
    click.echo(made(ctx.find_root().command, {}, PROGRAM, VARIABLE).source())
