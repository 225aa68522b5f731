"""`raftkv shell`: send any command, typed at a prompt, read from standard input, or given as arguments.

All commands use one connection, so MULTI, WATCH and SUBSCRIBE work. Replies are formatted as in redis-cli: with types
and quotes on a terminal, and raw otherwise. A script continues after an error reply, but stops at a command that gets
no reply, because later commands may depend on it.
"""

import sys
from collections.abc import Iterable, Sequence

import click

from raftkv.admin.cluster import Admin
from raftkv.admin.servers import SERVER_HINT, client_settings
from raftkv.client import Dedicated
from raftkv.client.dedicated_protocol import subscribed
from raftkv.client.replies import Answer
from raftkv.errors import Busy, InvalidRequest, RaftkvError, ReplyError, Unavailable, Uncertain
from raftkv_cli.config.server_option import (
    database_option,
    read_only_option,
    server_option,
    timeout_option,
    with_failover,
    with_hint,
)
from raftkv_cli.output import print_line, write_result
from raftkv_cli.shell import details
from raftkv_cli.shell.arguments import ShellCommand
from raftkv_cli.shell.batches import batches_of
from raftkv_cli.shell.history import History, history_path, is_secret
from raftkv_cli.shell.prompt import Prompt, accept_any_bytes
from raftkv_cli.shell.quoting import BYTES
from raftkv_cli.shell.render import for_terminal, has_error, plain
from raftkv_cli.shell.script import Step, step_of, steps_of


class Shell:
    """Sends commands on one connection and prints their replies.

    Args:
        connection: The connection to use.
        pretty: Whether to format replies for a terminal.
    """

    def __init__(self, connection: Dedicated, *, pretty: bool) -> None:
        self.connection = connection
        self._pretty = pretty
        self._at = connection.address

    @property
    def prompt(self) -> str:
        """The prompt, which shows the connected node, its database and whether a transaction is open."""
        address = self.connection.address
        database = f"[{self.connection.database}]" if self.connection.database else ""
        return f"{address or 'not connected'}{database}{'(TX)' if self.connection.in_transaction else ''}> "

    def say(self, args: Sequence[bytes], where: str = "") -> bool:
        """Send a command and print its reply. Return False if the reply is or contains an error.

        `where` prefixes an error message in raw mode, for example with a line number.

        Raises:
            Unavailable: The command had no effect.
            Uncertain: The command may have taken effect.
        """
        if args and args[0].lower() == b"help":
            return self._help(args, where)
        try:
            answer = self.connection.say(*args)
        except InvalidRequest as error:
            answer = error if isinstance(error, ReplyError) else ReplyError(str(error))
        finally:
            self._note_reconnection()
        if subscribed(answer):
            answer = self._listen(args, answer)
        else:
            self._print(args, answer, where)
        return not has_error(answer)

    def pipeline(self, batch: Sequence[Step]) -> bool | None:
        """Send `batch` at once and print the replies. Return and raise as `say`, or return None if nothing was sent."""
        unsent = f"The lines after line {batch[-1].line} were not sent"
        try:
            outcomes = self.connection.pipeline([step.words for step in batch])
        except KeyboardInterrupt as error:
            raise Uncertain(f"lines {batch[0].line} to {batch[-1].line} were interrupted. {unsent}") from error
        if outcomes is None:
            return None
        self._note_reconnection()
        for position, (step, outcome) in enumerate(zip(batch, outcomes, strict=True)):
            if isinstance(outcome, ReplyError) or not isinstance(outcome, RaftkvError):
                self._print(step.words, outcome, f"line {step.line}: ")
            elif all(isinstance(later, Unavailable | Busy) for later in outcomes[position:]):
                raise type(outcome)(f"line {step.line}: {outcome}. The lines after it had no effect")
            else:
                sent = f"The lines up to line {batch[-1].line} were sent with it, and may have taken effect"
                raise Uncertain(f"line {step.line}: {outcome}. {sent}. {unsent}")
        return not any(isinstance(outcome, ReplyError) for outcome in outcomes)

    def _help(self, args: Sequence[bytes], where: str) -> bool:
        """Answer `help` without a node. Return whether its topic exists."""
        # Imported here so that the shell starts without loading the command table.
        from raftkv_cli.shell.help import help_on

        try:
            text = help_on(args[1:])
        except InvalidRequest as error:
            self._print(args, ReplyError(f"ERR {error}"), where)
            return False
        write_result(f"{text}\n".encode(), report_broken_pipe=False)
        return True

    def _listen(self, args: Sequence[bytes], message: Answer) -> Answer:
        """Print `message` and the following ones until Ctrl-C or until resubscribing fails. Return the last one."""
        if self._pretty:
            self._note("Reading messages… (press Ctrl-C to stop)")
        try:
            while True:
                self._print(args, message)
                if isinstance(message, ReplyError):
                    return message
                try:
                    message = self.connection.listen()
                except Unavailable as error:
                    self._note(f"(the connection broke: {error}; messages are lost until it is restored)")
                    message = self.connection.say(*args)
                    self._note_reconnection()
        except KeyboardInterrupt:
            self.connection.close()
            if self._pretty:
                click.echo()
            return message

    def _print(self, args: Sequence[bytes], answer: Answer, where: str = "") -> None:
        if isinstance(answer, ReplyError) and not self._pretty:
            self._note(f"{where}(error) {answer}")
            return
        write_result(for_terminal(args, answer) if self._pretty else plain(answer) + b"\n", report_broken_pipe=False)

    def _note_reconnection(self) -> None:
        """Print a note if the connection has moved to another node."""
        address = self.connection.address
        if address is not None and address != self._at:
            if self._at is not None:
                self._note(f"(connected to {address} now)")
            self._at = address

    def _note(self, text: str) -> None:
        sys.stdout.flush()
        print_line(text, err=True)


def run_script(shell: Shell, steps: Iterable[Step], *, pipelined: bool = False) -> int:
    """Run the commands of a file. Return the exit code, which is 1 if any command failed.

    Raises:
        InvalidRequest: The file is malformed, or ends inside a transaction. Neither that nor the later lines ran.
        Unavailable: A command had no effect, and the later lines were not sent.
        Uncertain: A command may have taken effect, and the later lines were not sent.
    """
    code = 0
    for batch in batches_of(steps) if pipelined else ([step] for step in steps):
        succeeded = shell.pipeline(batch) if len(batch) > 1 else None
        code |= _run_singly(shell, batch) if succeeded is None else not succeeded
    if shell.connection.in_transaction:
        raise InvalidRequest("the input ends after MULTI without EXEC; the transaction was not applied")
    return code


def _run_singly(shell: Shell, steps: Iterable[Step]) -> int:
    code = 0
    for step in steps:
        where = f"line {step.line}: "
        if step.problem and shell.connection.in_transaction:  # a later EXEC would run it without this command
            lost = "The transaction was not applied, and the lines after it were not sent"
            raise InvalidRequest(f"{where}{step.problem}. {lost}")
        if step.problem:
            click.echo(f"{where}(error) {step.problem}; it was not sent", err=True)
            code = 1
            continue
        try:
            for _ in range(step.repeat):
                if not shell.say(step.words, where):
                    code = 1
        except (Unavailable, Uncertain) as error:
            raise type(error)(f"{where}{error}. The lines after it were not sent") from error
        except KeyboardInterrupt as error:
            raise Uncertain(f"{where}it was interrupted. The lines after it were not sent") from error
    return code


def interact(shell: Shell, prompt: Prompt) -> None:
    """Read and run commands until the user exits."""
    try:
        shell.connection.reach()
    except ReplyError as error:
        print_line(f"(error) {error.code} Log in with AUTH [user] password.")
    except RaftkvError as error:
        print_line(f"(error) {error}; {SERVER_HINT}")
    while True:
        try:
            line = prompt.read(shell.prompt)
        except KeyboardInterrupt:
            click.echo()
            continue
        if line is None:
            return
        data = line.encode("utf-8", "surrogateescape")
        step = step_of(data)
        words, problem = step.words or data.split(), step.problem
        if words and not is_secret(words):
            prompt.keep(line)
        match [word.lower() for word in words]:
            case _ if problem:
                click.echo(f"(error) {problem}; it was not sent")
            case []:
                continue
            case [b"exit" | b"quit"]:
                return
            case _:
                _run_interactive(shell, words, step.repeat)


def _run_interactive(shell: Shell, words: list[bytes], repeat: int) -> None:
    """Run an interactive command, printing any error instead of raising it."""
    in_transaction = shell.connection.in_transaction
    try:
        for _ in range(repeat):
            shell.say(words)
    except KeyboardInterrupt:
        lost = "the open transaction was discarded" if in_transaction and words[0].upper() != b"EXEC" else None
        click.echo(f"(interrupted) {lost or 'if it was sent, it may have happened'}")
    except Uncertain as error:
        print_line(f"(outcome unknown) {error}")
    except RaftkvError as error:
        print_line(f"(error) {error}")


@click.command(
    short_help="Run Redis commands, interactively or from a script.",
    epilog=details.SHELL,
    cls=ShellCommand,
)
@click.argument("command", type=BYTES, nargs=-1, metavar="[COMMAND [ARG…]]")
@click.option(
    "--history/--no-history",
    default=True,
    envvar="RAFTKV_HISTORY",
    show_envvar=True,
    help="Save typed commands in $XDG_STATE_HOME/raftkv/history (by default ~/.local/state/raftkv/history).",
)
@read_only_option
@server_option
@database_option
@timeout_option
def shell(command: tuple[bytes, ...], history: bool, admin: Admin, timeout: float | None) -> None:
    """Run Redis commands interactively, from standard input, or as COMMAND.

    The interactive shell has line editing, tab completion and history. Type help for details, or help SET for the
    syntax of a command.

    Standard input is read as by redis-cli: one command per line, or RESP as for `redis-cli --pipe`. A number before a
    command repeats it, `quit` or `exit` ends the input, and a line that begins with # is a comment. From a file
    (`shell < FILE`), simple reads and writes are pipelined, up to 256 at a time; from a pipe, each line is answered
    before the next is read.

    If a command fails, the remaining lines still run and the exit code is 1. If a command gets no reply, the shell
    exits at once: with 1 if the command had no effect, and with 3 if it may have had one.

    --timeout applies to each command or pipeline, except that a blocking command waits as long as its arguments say.
    Options must come before COMMAND. To send an ARG that reads as an option, write -- before COMMAND.
    """
    if not command and sys.stdin.isatty():
        admin = with_failover(admin)
    connection = Dedicated(client_settings(admin.servers, timeout))
    session = Shell(connection, pretty=sys.stdout.isatty())
    try:
        with with_hint(admin):
            if command:
                sys.exit(0 if _run_one(session, command) else 1)
            if not (sys.stdin.isatty() and sys.stdout.isatty()):
                sys.exit(run_script(session, steps_of(sys.stdin.buffer), pipelined=sys.stdin.seekable()))
        accept_any_bytes()
        interact(session, Prompt(lambda: connection.commands, History(history_path()) if history else None))
    finally:
        connection.close()


def _run_one(session: Shell, command: tuple[bytes, ...]) -> bool:
    try:
        return session.say(command)
    except KeyboardInterrupt as error:
        raise Uncertain("the command was interrupted") from error
