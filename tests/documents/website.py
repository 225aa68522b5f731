"""`make site`: builds a website with Zensical, from pages that are written to be read in the repository.

The navigation comes from the manual's index. Whatever a page links to outside the manual becomes part of the site, so
the site needs no repository address. A warning fails the build.
"""

import json
import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

from markdown_it import MarkdownIt

ROOT = Path(__file__).resolve().parents[2]
DOCS = ROOT / "docs"
PYTHON_API = DOCS / "reference/python-api.md"
BUILD = ROOT / "build"
PAGES = BUILD / "pages"
SITE = BUILD / "site"
OUTSIDE = "repository"
"""The site's folder for files from outside the manual."""
NOT_SEARCHED = "---\nsearch:\n  exclude: true\n---\n"
UNCHANGED_SUFFIXES = {".md", ".png", ".svg", ".json"}
CODE_OR_LINK = re.compile(r"(?s)(`+).*?\1|(?<=\]\()(?P<target>[^)\s#:]+)(?=[)#])")
BLOCK_TAG = re.compile(r"</?(?:ol|ul|li|table|pre)\b")


def link_targets(text):
    """Return the paths of the relative links in Markdown text, without their anchors."""
    return [match["target"] for match in CODE_OR_LINK.finditer(text) if match["target"]]


def linked_path(target, source):
    """Return what a link in `source` leads to. A package stands for its `__init__.py`, which maps its modules."""
    path = (source.parent / target).resolve()
    return path / "__init__.py" if (path / "__init__.py").exists() else path


def site_path(path):
    """Return the path below `PAGES` for a file or directory of the repository."""
    if path.is_relative_to(DOCS):
        return path.relative_to(DOCS).as_posix()
    # Web servers often hide names that begin with a dot.
    name = f"{OUTSIDE}/{path.relative_to(ROOT).as_posix()}".replace("/.", "/")
    return name if path.suffix in UNCHANGED_SUFFIXES else f"{name}.md"


def as_markdown(path):
    """Return the page for a Markdown file, a source file or a directory. Search covers only the users' manual."""
    if path.suffix == ".md":
        is_for_users = path.is_relative_to(DOCS) and not path.is_relative_to(DOCS / "internals")
        return ("" if is_for_users else NOT_SEARCHED) + path.read_text(encoding="utf-8")
    if path.is_dir():
        names = sorted(child.name for child in path.iterdir() if child.name != "__pycache__")
        body = "\n".join(f"- [`{name}`]({path.name}/{name})" for name in names)
    else:
        body = f"````{path.suffix[1:]}\n{path.read_text(encoding='utf-8')}\n````"
    return f"{NOT_SEARCHED}# `{path.relative_to(ROOT)}`\n\n{body}\n"


def with_site_links(text, source):
    """Return the text of `source` with links that work from its place in the site."""

    def rewrite(match):
        if not match["target"]:
            return match[0]
        target = site_path(linked_path(match["target"], source))
        return os.path.relpath(target, Path(site_path(source)).parent)

    return CODE_OR_LINK.sub(rewrite, text)


def with_plain_pipes(text):
    """Unescape the pipes in the code of table cells. GitHub needs the backslash, and the site would show it."""
    lines = []
    for line in text.splitlines(keepends=True):
        if line.lstrip().startswith("|"):
            lines.append(re.sub(r"`[^`]+`", lambda code: code[0].replace(r"\|", "|"), line))
        else:
            lines.append(line)
    return "".join(lines)


def navigation():
    """Return a section for each of the index's headings that a list of pages follows."""
    index = DOCS / "README.md"

    def pages(text, source=index):
        return list(dict.fromkeys(site_path(linked_path(target, source)) for target in link_targets(text)))

    def entry(page):
        if DOCS / page != PYTHON_API:
            return page
        linked = pages(PYTHON_API.read_text(encoding="utf-8"), PYTHON_API)
        return {"Python API": [page, *(one for one in linked if Path(one).match("api-*.md"))]}

    sections = [text for text in index.read_text(encoding="utf-8").split("\n## ") if re.match(r".*\n\n- \[", text)]
    return [{"Home": index.name}, *({text.splitlines()[0]: [*map(entry, pages(text))]} for text in sections)]


def copy_pages():
    """Copy the manual to `PAGES`, and all that it links to, directly or through other pages."""
    pending = sorted(DOCS.rglob("*.md"))
    while pending:
        source = pending.pop()
        copy = PAGES / site_path(source)
        if copy.exists():
            continue
        copy.parent.mkdir(parents=True, exist_ok=True)
        if copy.suffix != ".md":
            shutil.copyfile(source, copy)
            continue
        text = as_markdown(source)
        copy.write_text(with_plain_pipes(with_site_links(text, source)), encoding="utf-8")
        for target in link_targets(text):
            path = linked_path(target, source)
            if not path.exists():
                sys.exit(f"{source.relative_to(ROOT)} links to {target}, which does not exist")
            pending.append(path)


def renders_as_on_github(page):
    """Return whether the built page has the same lists, tables and code blocks as in GitHub's more lenient Markdown."""
    name = page.relative_to(PAGES)
    folder = name.parent if name.name == "README.md" else name.with_suffix("")
    html = (SITE / folder / "index.html").read_text(encoding="utf-8")
    article = html[html.index("<article") : html.index("</article>")]
    on_github = MarkdownIt().enable("table").render(page.read_text(encoding="utf-8"))
    return BLOCK_TAG.findall(article) == BLOCK_TAG.findall(on_github)


def main():
    shutil.rmtree(PAGES, ignore_errors=True)
    copy_pages()
    shutil.copyfile(Path(__file__).with_suffix(".css"), PAGES / "website.css")
    settings = Path(__file__).with_suffix(".yml").read_text(encoding="utf-8")
    config = BUILD / "mkdocs.yml"
    config.write_text(f"{settings}\nnav: {json.dumps(navigation())}\n", encoding="utf-8")
    command = [sys.executable, "-m", "zensical", "build", "--strict", "--clean", "--config-file", config]
    if code := subprocess.run(command, cwd=BUILD, check=False).returncode:
        sys.exit(code)
    different = [str(page.relative_to(PAGES)) for page in PAGES.rglob("*.md") if not renders_as_on_github(page)]
    if different:
        sys.exit(
            f"These pages look different on the site: {', '.join(sorted(different))}. Indent the blocks inside a list "
            "item by four spaces, and put blank lines around them and before each list."
        )


if __name__ == "__main__":
    main()
