"""Every file that names this release has the version of the package."""

import configparser
import re

import yaml

import raftkv
from tests.documents.pages import ROOT

PLACES = ("*.md", "Makefile", ".ci/*", ".github/**/*", "deploy/**/*", "docs/**/*.md", "tests/deploy/**/*")
ABOUT_OLDER_RELEASES = ("CHANGELOG.md", "UPGRADING.md")
IMAGE_OR_CHART = re.compile(rb"(?:raftkv:|/opt/raftkv-|name: raftkv, version: )(\d+\.\d+\.\d+[\w.]*)")


def test_the_package_and_the_chart_have_the_same_version():
    setup = configparser.ConfigParser()
    setup.read(ROOT / "setup.cfg", encoding="utf-8")
    chart = yaml.safe_load((ROOT / "deploy/helm/raftkv/Chart.yaml").read_bytes())
    assert [setup["metadata"]["version"], chart["version"], chart["appVersion"]] == [raftkv.__version__] * 3


def test_every_mention_of_the_image_or_the_chart_has_that_version():
    mentions = {
        (path.relative_to(ROOT).as_posix(), version.decode().rstrip("."))
        for place in PLACES
        for path in ROOT.glob(place)
        if path.is_file() and path.suffix != ".pyc" and path.name not in ABOUT_OLDER_RELEASES
        for version in IMAGE_OR_CHART.findall(path.read_bytes())
    }
    assert mentions
    assert sorted(mention for mention in mentions if mention[1] != raftkv.__version__) == []
