"""`per_process`."""

from types import SimpleNamespace

from raftkv.support import forks


def test_each_process_has_its_own_value(monkeypatch):
    """Also a grandchild that has the ID of its dead grandparent."""
    own = forks.per_process(list)
    for process in (1, 2, 1):
        monkeypatch.setattr(forks, "os", SimpleNamespace(getpid=lambda process=process: process))
        own().append(process)
        assert own() == [process]
