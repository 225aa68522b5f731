"""An unedited PySyncObj web program on three machines follows the migration guide."""

import os
import shutil

import pytest

from tests.drills.namespaces import LAN, run_isolated

pytestmark = [pytest.mark.long, pytest.mark.exhaustive, pytest.mark.timeout(600)]


def test_a_web_program_moves_in_gains_a_journal_and_loses_a_machine(tmp_path):
    environment = os.environ | {"PATH": os.pathsep.join([os.environ["PATH"], "/usr/sbin"])}
    if not all(shutil.which(name, path=environment["PATH"]) for name in ("ip", "nsenter", "unshare")):
        pytest.skip("needs iproute2 and util-linux")
    run_isolated(LAN, "tests.drills.web_procedures", tmp_path, environment)
