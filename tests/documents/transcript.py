"""`python transcript.py PAGE`: runs a page's examples in order, in the current directory, and compares their output.

==========  ==========================================================================================
``pycon``   runs as a doctest, in which ``...`` stands for any text
``python``  runs in the same namespace and prints nothing; with a first line ``# NAME.py``, it is saved
``console`` each command after a dollar sign runs in a shell, and prints the lines below it
==========  ==========================================================================================

Blocks of any other kind, such as ``py``, ``sh`` and ``text``, do not run. A comment that begins with the line
``<!--python`` is a ``python`` block that readers do not see.
"""

import ast
import doctest
import re
import subprocess
import sys
import textwrap
import types
from pathlib import Path

BLOCK = re.compile(r"(?ms)^ *```(pycon|python|console)\n(.*?)^ *```$")
HIDDEN = re.compile(r"(?ms)^<!--python\n(.*?)^-->$")
FLAGS = doctest.ELLIPSIS | doctest.NORMALIZE_WHITESPACE | doctest.FAIL_FAST


def shell(command):
    done = subprocess.run(
        ["sh", "-c", command], stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, check=False
    )
    sys.stdout.write(done.stdout.decode())


def examples_in(kind, code):
    if kind == "pycon":
        return doctest.DocTestParser().get_examples(code)
    if kind == "console":
        commands = re.findall(r"(?m)^\$ ((?:.*\\\n)*.*)\n((?:(?!\$ ).*\n)*)", code)
        return [doctest.Example(f"_shell({command!r})", shown) for command, shown in commands]
    if name := re.match(r"# ([\w/]+\.py)\n", code):
        return [doctest.Example(f"_ = _Path({name[1]!r}).write_text({code!r})", "")]
    return [doctest.Example(ast.unparse(statement), "") for statement in ast.parse(code).body]


def run(page):
    """Return whether each example has printed what the page shows."""
    text, examples = HIDDEN.sub(r"```python\n\1```", page.read_text(encoding="utf-8")), []
    for block in BLOCK.finditer(text):
        for example in examples_in(block[1], textwrap.dedent(block[2])):
            example.lineno += text.count("\n", 0, block.start(2))
            examples.append(example)
    sys.path[0] = ""
    session = sys.modules["__main__"] = types.ModuleType("__main__")
    vars(session).update(_shell=shell, _Path=Path)
    test = doctest.DocTest(examples, {}, page.name, str(page), 0, None)
    test.globs = vars(session)  # not a copy, so that the page's classes are found in their module
    return not doctest.DocTestRunner(optionflags=FLAGS).run(test, clear_globs=False).failed


if __name__ == "__main__":
    sys.exit(not run(Path(sys.argv[1])))
