"""Every command has an access rule."""

from raftkv.kv.acl.catalogue import CATEGORIES, RULES, rule_of
from raftkv.kv.commands.table import SPECS

HOW = (
    "add the name to a line of _TABLE in raftkv/kv/acl/catalogue.py, with its categories and the access to its keys; "
    "if the command table does not give the positions of its keys, also find them in raftkv/kv/acl/targets.py"
)


def commands():
    """Yield the full name and the table entry of everything that a client can execute."""
    for spec in SPECS.values():
        if not spec.subcommands or spec.arity == -1:
            yield spec.name, spec
        yield from ((f"{spec.name}|{one.name}", one) for one in spec.subcommands)


def test_every_command_has_a_rule():
    """A command without a rule would be refused to every restricted user."""
    missing = [name for name, _ in commands() if rule_of(name) is None]
    assert not missing, f"no access rule for {', '.join(missing)}: {HOW}"


def test_rules_agree_with_the_command_table():
    """A command's rule covers its keys, and has the categories that its flags imply."""
    implied = {"admin": "admin", "write": "write", "readonly": "read"}
    wrappers = ("eval_ro", "evalsha_ro", "raftkv.exec", "raftkv.once", "raftkv.revisions", "raftkv.session")
    for name, shown in commands():
        rule = rule_of(name)
        if rule is None or name in wrappers:
            continue
        if (shown.first_key or shown.counted_keys) and "pubsub" not in shown.flags:
            assert rule.first_key is not None, f"the rule of {name} ignores its keys: {HOW}"
        lacking = {category for flag, category in implied.items() if flag in shown.flags} - {*rule.categories}
        assert not lacking, f"the rule of {name} lacks the categories {lacking}: {HOW}"
    assert {category for rule in RULES.values() for category in rule.categories} <= {*CATEGORIES}
