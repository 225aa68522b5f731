"""Each page with a Python session prints what it shows. `tests/documents/transcript.py` says which blocks run."""

import os
import re
import subprocess
import sys
from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.documents import transcript
from tests.e2e import flag_service

ROOT = Path(__file__).resolve().parents[2]
PAGES = [
    page.relative_to(ROOT).as_posix()
    for page in sorted([ROOT / "README.md", *(ROOT / "docs").rglob("*.md")])
    if "```pycon" in page.read_text(encoding="utf-8") and not page.name.startswith("api-")
]
ADDRESS = re.compile(r"(?:(?<=127\.0\.0\.1:)|(?<=localhost:)|(?<=port=))700([123])\b")
"""A page that names one of the development cluster's ports gets a cluster."""


def follow(text, directory, **variables):
    (directory / "page.md").write_text(text, encoding="utf-8")
    path = f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}"
    return subprocess.run(
        [sys.executable, transcript.__file__, "page.md"],
        cwd=directory,
        env=os.environ | {"PATH": path, **variables},
        capture_output=True,
        text=True,
        timeout=120,
        check=False,
    )


@pytest.mark.long
@pytest.mark.parametrize("page", PAGES)
def test_a_page_shows_the_real_output(page, tmp_path, make_cluster):
    text, variables = (ROOT / page).read_text(encoding="utf-8"), {}
    if any(ADDRESS.search(code) for _, code in transcript.BLOCK.findall(text)):
        cluster = make_cluster()
        addresses = [cluster.address(name) for name in cluster.names]
        text = ADDRESS.sub(lambda port: addresses[int(port[1]) - 1].rpartition(":")[2], text)
        variables["RAFTKV_SERVER"] = ",".join(addresses)
    with ExitStack() as stack:
        if "uvicorn flag_service:app" in text:
            _, address = stack.enter_context(flag_service.serving(tmp_path / "service"))
            text, variables["no_proxy"] = text.replace("localhost:8000", address), "*"
        done = follow(text, tmp_path, **variables)
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.long
@pytest.mark.parametrize(("value", "printed", "code"), [(2, 2, 0), (3, 2, 1), (2, 3, 1)])
def test_wrong_output_is_noticed(tmp_path, value, printed, code):
    page = (
        "```python\n# two.py\nTWO = 2\n```\n```python\nfrom two import TWO\n```\n"
        f"```pycon\n>>> TWO\n{value}\n```\n```console\n$ echo 2\n{printed}\n```\n"
    )
    assert follow(page, tmp_path).returncode == code
