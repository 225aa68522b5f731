"""`raftkv completion`: what makes a shell complete the words of this command line."""

from __future__ import annotations

from typing import Final

import click
from click.shell_completion import get_completion_class

PROGRAM: Final = "raftkv"
VARIABLE: Final = "_RAFTKV_COMPLETE"
"""Set by the script when it asks the program what a word may become; click looks for this name."""


@click.command(short_help="Print what makes a shell complete words.")
@click.argument("name", metavar="SHELL", type=click.Choice(["bash", "zsh", "fish"]))
@click.pass_context
def completion(ctx: click.Context, name: str) -> None:
    """Print a script that makes SHELL complete commands and options of raftkv.

    \b
    bash  in ~/.bashrc:  eval "$(raftkv completion bash)"
    zsh   in ~/.zshrc, after compinit:  eval "$(raftkv completion zsh)"
    fish  raftkv completion fish > ~/.config/fish/completions/raftkv.fish
    """
    made = get_completion_class(name)
    if made is None:
        raise click.ClickException(f"the installed click cannot make a script for {name}")
    click.echo(made(ctx.find_root().command, {}, PROGRAM, VARIABLE).source())
