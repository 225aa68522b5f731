"""Users that are copied from the ACL LIST of Redis or Valkey."""

import pytest

from raftkv.kv.acl import rules
from raftkv.kv.acl.check import denial
from raftkv.kv.acl.users import User
from raftkv.kv.commands.table import SPECS
from raftkv.kv.replies import CommandError
from tests.e2e.redis_data import running_redis


def user_with(line):
    return rules.apply(User(b"app"), rules.parse(line.split(), SPECS))


@pytest.mark.long
def test_a_rule_may_name_every_command_and_category_of_a_real_server(tmp_path):
    with running_redis(tmp_path) as server:
        for name in [*server.call("COMMAND", "LIST"), *(b"@" + one for one in server.call("ACL", "CAT"))]:
            server.call("ACL", "SETUSER", "app", "reset", "on", "~*", "+@all", b"-" + name, b"(+%b)" % name)
            assert user_with(server.call("ACL", "LIST")[0].removeprefix(b"user app ")).enabled


def test_rules_about_missing_commands_change_no_other_permission():
    user = user_with(b"on ~* alldbs +get +acl|save +@array +VADD +json.del +pfdebug|x (~a alldbs +set)")
    requests = [b"GET b", b"SET a 1", b"SET b 1", b"ACL LIST"]
    assert [denial(user, request.split()) is None for request in requests] == [True, True, False, False]


@pytest.mark.parametrize("rule", [b"db=1,2", b"resetdbs", b"(db=0)", b"-flushal", b"-acl|sav", b"-@arrays", b"-vadd|x"])
def test_a_restriction_that_would_not_be_enforced_is_refused(rule):
    with pytest.raises(CommandError):
        user_with(rule)
