"""Disk operations wait for a free file descriptor, if the disk's owner lets them."""

import errno
import os
import shutil
from unittest import mock

import pytest

from raftkv.errors import StorageError
from raftkv.storage import disk as disk_module
from raftkv.storage.disk import OsDisk


def failing_twice(real, code):
    error = OSError(code, os.strerror(code))
    return mock.Mock(side_effect=[error, error, mock.DEFAULT], wraps=real)


@pytest.mark.parametrize(
    ("owner", "name", "operation"),
    [
        (os, "open", lambda disk: disk.create("new").close()),
        (os, "open", lambda disk: disk.open("old").close()),
        (os, "open", lambda disk: disk.sync_directory("")),
        (os, "listdir", lambda disk: disk.list("")),
        (shutil, "rmtree", lambda disk: disk.remove_tree("gone")),
        (disk_module.io, "FileIO", lambda disk: disk.fingerprint("old")),
    ],
)
@pytest.mark.parametrize(
    ("code", "may_wait", "attempts"),
    [(errno.EMFILE, True, 3), (errno.ENFILE, True, 3), (errno.EMFILE, False, 1), (errno.EIO, True, 1)],
)
def test_only_a_shortage_of_descriptors_is_waited_out(tmp_path, owner, name, operation, code, may_wait, attempts):
    disk = OsDisk(tmp_path)
    disk.create("old").close()
    disk.wait_for_descriptor = lambda: may_wait
    with mock.patch.object(owner, name, failing_twice(getattr(owner, name), code)) as call:
        if attempts == 1:
            with pytest.raises(StorageError, match=os.strerror(code)):
                operation(disk)
        else:
            operation(disk)
    assert call.call_count == attempts
