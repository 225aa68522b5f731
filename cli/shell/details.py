"""The exact rules that `raftkv help shell` prints after the options, and ``--help`` leaves out."""

from typing import Final

SHELL: Final = """\
`help @hash` shows the syntax of a group of commands. Ctrl-C discards the current line, or ends a blocking command or a
subscription by closing the connection. To leave the shell, type `exit` or `quit`, or press Ctrl-D.

A reply that begins with (error) means that the command had no effect, except that a Lua script keeps the writes that it
made before its error. A reply that begins with (outcome unknown) means that the command may have been applied.

If the connection breaks, the shell continues on another node, and repeats your AUTH and your subscriptions. You lose
WATCH, an open transaction, READONLY, HELLO 3, the connection's name, and any messages that were published in between.

The shell rejects CLIENT REPLY, MONITOR, SYNC and a standalone UNSUBSCRIBE, because these commands do not have exactly
one reply.

Only you can read the history file, which omits commands that contain passwords. Line editing, completion and history
need Python's readline module.

A command file may be in any encoding that a settings file may have. The shell stops at a line that no node answered,
and up to 255 later lines of a file may then have run, in order. The shell also stops at malformed RESP, at a quoting
error inside a transaction, or if the input ends before EXEC. An open transaction is then discarded.
"""
