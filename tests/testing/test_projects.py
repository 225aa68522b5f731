"""The programs of the guides and the examples can be tested unedited. They name default ports, so each has a network."""

import os
import re
import shutil
from pathlib import Path

import pytest

from tests.drills.namespaces import run_isolated

pytestmark = [pytest.mark.long, pytest.mark.skipif(not shutil.which("unshare"), reason="needs Linux namespaces")]
ROOT = Path(__file__).resolve().parents[2]
SETUP = 'ip link set lo up; cd "$PROJECT"; exec "$@"'

IMPORTS = "import pytest, shop"

STARTS_AT_IMPORT = """
from pathlib import Path
import raftkv

node = raftkv.Node({directory}, client=None).start()
items = raftkv.ReplicatedDict(node, "items")
items["at import"] = 1
lock = raftkv.Lock(node, "till")
"""

DJANGO_TASK = """
from django.utils import timezone
from django_tasks import task

@task
def {name}():
    return {result}
"""


def blocks(guide, language="py|python"):
    text = (ROOT / f"docs/guides/{guide}.md").read_text(encoding="utf-8")
    return re.findall(rf"(?ms)^```(?:{language})\n(.*?)^```$", text)


def block(guide, containing):
    return next(each for each in blocks(guide) if containing in each)


def project_file(name):
    return (Path(__file__).parent / f"projects/{name}.py").read_text(encoding="utf-8")


def run_project(directory, files, **variables):
    """Write `files`, and fail unless pytest passes there. A development cluster runs meanwhile, and must stay empty."""
    files = {**files, "conftest.py": project_file("development") + files.get("conftest.py", "")}
    for name, text in files.items():
        (directory / name).parent.mkdir(exist_ok=True)
        (directory / name).write_text(text, encoding="utf-8")
    path = f"{os.environ['PATH']}{os.pathsep}/usr/sbin"
    variables |= {"PROJECT": str(directory), "PATH": path, "PYTEST_ADDOPTS": "-p no:zarr -p no:hypothesispytest"}
    run_isolated(SETUP, "pytest", directory, os.environ | variables)


def test_the_guide_on_testing(tmp_path):
    shop, first, conftest, *others = blocks("testing", "python")
    assert len(first.removeprefix("# test_shop.py\n").splitlines()) <= 10
    files = {"shop.py": shop, "conftest.py": conftest, "test_early.py": project_file("wider_scopes")}
    run_project(tmp_path, {**files, "test_first.py": first, "test_others.py": "\n".join([IMPORTS, *others])})


@pytest.mark.parametrize("directory", ["Path(__file__).parent / 'data'", "'data'"])
def test_the_guide_keeps_an_import_off_its_directory_wherever_pytest_runs(tmp_path, directory):
    files = {
        "project/app.py": STARTS_AT_IMPORT.format(directory=directory),
        "project/conftest.py": block("testing", "import app\n"),
        "project/test_it.py": project_file("started_at_import"),
    }
    run_project(tmp_path, files)
    assert not list(tmp_path.rglob("data"))


def test_the_guide_on_tasks_and_the_word_count(tmp_path):
    shutil.copy(ROOT / "examples/word_count.py", tmp_path)
    app = block("tasks", "def resize_album") + block("tasks", "def cleanup")
    run_project(tmp_path, {"app.py": app, "test_it.py": project_file("tasks_guide")})


def test_the_guide_on_web_services(tmp_path):
    shutil.copy(ROOT / "examples/flag_service.py", tmp_path)
    files = {"at_import.py": block("web-service", "flask.Flask"), "test_it.py": project_file("web_guide")}
    run_project(tmp_path, files)


def test_the_guide_on_django(tmp_path):
    files = {
        "mysite/settings.py": block("tasks", "TASKS =") + 'INSTALLED_APPS = ["shop"]\nTIME_ZONE = "UTC"\n',
        "mysite/worker.py": block("tasks", "tasks = application()"),
        "shop/tasks.py": DJANGO_TASK.format(name="export", result="timezone.get_current_timezone_name()"),
        "shop/elsewhere.py": DJANGO_TASK.format(name="late", result="'late'"),
        "conftest.py": block("testing", "override_settings"),
        "test_it.py": project_file("django_guide"),
    }
    run_project(tmp_path, files, DJANGO_SETTINGS_MODULE="mysite.settings")


def test_the_django_example(tmp_path):
    shutil.copytree(ROOT / "examples/django_bank", tmp_path, dirs_exist_ok=True)
    run_project(tmp_path, {"test_it.py": project_file("django_example")}, DJANGO_SETTINGS_MODULE="settings")
