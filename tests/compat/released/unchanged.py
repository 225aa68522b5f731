"""Finds the tests of a release that today's module of the same name has too."""

import ast
import re

READS_DOCUMENTS = re.compile(r"""docs['"/]|examples['"/]|README""")


def unchanged_tests(released, today):
    """The names of the tests in the source `released` that the source `today` repeats, and that read no document."""
    present = set(_programs(today).values())
    return [
        name
        for name, program in _programs(released).items()
        if program in present and not READS_DOCUMENTS.search(program)
    ]


def _programs(source):
    """For each test function: its code without its name, followed by the statements of the module that it depends on."""
    tests, definitions, common = {}, {}, []
    for statement in _without_docstrings(ast.parse(source)).body:
        if isinstance(statement, ast.FunctionDef | ast.AsyncFunctionDef) and statement.name.startswith("test_"):
            tests[statement.name], statement.name = statement, "test"
            statement.decorator_list = [  # CI runs both the quick and the slow tests
                decorator for decorator in statement.decorator_list if ast.unparse(decorator) != "pytest.mark.long"
            ]
        elif defined := _definitions(statement):
            for name, definition in defined:
                definitions.setdefault(name, []).append(definition)
        else:
            common.append(statement)
    return {name: _with_dependencies([test, *common], definitions) for name, test in tests.items()}


def _definitions(statement):
    """The names that a statement defines, each with its definition. Nothing, if the statement may affect every test."""
    if isinstance(statement, ast.Import | ast.ImportFrom):
        return [
            ((alias.asname or alias.name).partition(".")[0], type(statement)(**vars(statement) | {"names": [alias]}))
            for alias in statement.names
        ]
    if isinstance(statement, ast.FunctionDef | ast.AsyncFunctionDef | ast.ClassDef):
        special = any(word in ast.unparse(one) for one in statement.decorator_list for word in ("autouse", "name="))
        return [] if special else [(statement.name, statement)]
    if isinstance(statement, ast.Assign) and all(isinstance(target, ast.Name) for target in statement.targets):
        return [(target.id, statement) for target in statement.targets if target.id != "pytestmark"]
    return []


def _with_dependencies(statements, definitions):
    seen = set()
    for statement in statements:  # grows
        for node in ast.walk(statement):
            # A fixture is named by a parameter, or by a string in `usefixtures`.
            name = getattr(node, {ast.Name: "id", ast.arg: "arg", ast.Constant: "value"}.get(type(node), ""), None)
            if name in definitions and name not in seen:
                seen.add(name)
                statements += definitions[name]
    return "\n".join(map(ast.unparse, statements))


def _without_docstrings(tree):
    for node in ast.walk(tree):
        if isinstance(getattr(node, "body", None), list):
            node.body = [
                one for one in node.body if not (isinstance(one, ast.Expr) and isinstance(one.value, ast.Constant))
            ]
    return tree
