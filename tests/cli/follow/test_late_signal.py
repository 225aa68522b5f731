"""The request to finish may be repeated while the importer exits."""

import signal

from raftkv_cli.redis_import.console import TerminalConsole


def test_the_signal_is_ignored_once_the_console_is_closed():
    before = signal.signal(signal.SIGUSR1, signal.SIG_DFL)
    TerminalConsole(as_json=False).close()
    assert signal.signal(signal.SIGUSR1, before) == signal.SIG_IGN
