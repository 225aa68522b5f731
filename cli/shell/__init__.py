"""`raftkv shell`, a command-line client modelled on redis-cli.

::

    command     the command, with its interactive and script modes
    details     the exact rules that `raftkv help` prints for it
    arguments   refuses options that follow COMMAND
    prompt      line editing and completion
    help        the shell's `help`
    syntax      the syntax of each command
    history     the history file
    script      parses command files
    batches     groups the lines of a file for pipelining
    quoting     parsing and quoting of byte strings; the key commands use it too
    render      formatting of replies
"""
