"""The versions that CI installs."""

import configparser
from pathlib import Path

from packaging.requirements import Requirement
from packaging.utils import canonicalize_name

ROOT = Path(__file__).resolve().parents[2]


def test_ci_pins_every_package_of_setup_cfg():
    """A package without a pin could fail any change by a new release."""
    setup = configparser.ConfigParser()
    setup.read(ROOT / "setup.cfg", encoding="utf-8")
    extras = setup["options.extras_require"]
    wanted = "\n".join([setup["options"]["install_requires"], extras["dev"], extras["site"]])
    pins = (ROOT / ".ci/constraints.txt").read_text(encoding="utf-8")

    def names(text):
        listed = [Requirement(line) for line in text.splitlines() if line]
        return {canonicalize_name(each.name) for each in listed if each.marker is None or each.marker.evaluate()}

    assert not names(wanted) - names(pins)
