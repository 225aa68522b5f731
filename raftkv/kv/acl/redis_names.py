"""The commands and categories of Redis 8.8 and Valkey 9.1 that a rule may name even if raftkv lacks them.

So a user can be copied from such a server's ACL LIST. Any other unknown name is refused, because a misspelled rule
would forbid nothing.
"""

from typing import Final

from raftkv.kv.commands.unsupported import UNSUPPORTED

_CATEGORIES: Final = "@array @bloom @cms @cuckoo @json @search @tdigest @timeseries @topk"
_MODULE_PREFIXES: Final = ("bf.", "cf.", "cms.", "ft.", "json.", "tdigest.", "topk.", "ts.")
_COMMANDS: Final = (
    "arcount ardel ardelrange arget argetrange argrep arinfo arinsert arlastitems arlen armget armset arnext arop "
    "arring arscan arseek arset clusterscan debug delifeq hgetdel hgetex hsetex increx msetex pfdebug pfselftest "
    "restore-asking trimslots vadd vcard vdim vemb vgetattr vinfo vismember vlinks vrandmember vrange vrem vsetattr "
    "vsim xackdel xcfgset xdelex xidmprecord xnack"
)
_SUBCOMMANDS: Final = {
    "acl": "load save",
    "client": "capa import-source pause unpause",
    "cluster": (
        "addslots addslotsrange bumpepoch cancelslotmigrations count-failure-reports delslots delslotsrange failover "
        "flushslot flushslots forget getslotmigrations links meet migrateslots migration myshardid replicate reset "
        "saveconfig set-config-epoch setslot slot-stats syncslots"
    ),
    "commandlog": "get help len reset",
    "function": "dump restore stats",
    "hotkeys": "get help reset start stop",
    "latency": "doctor graph histogram",
    "memory": "doctor malloc-stats purge stats",
    "module": "load loadex unload",
    "script": "debug show",
}


def is_redis_rule(rule: str) -> bool:
    """Return whether the lower-case `rule`, such as "-acl|save", validly names one of these."""
    name, bar, argument = rule[1:].partition("|")
    if name in _SUBCOMMANDS:
        return not bar or argument in _SUBCOMMANDS[name].split()
    if name in _COMMANDS.split() or name in UNSUPPORTED or name.startswith(_MODULE_PREFIXES):
        allows_first_argument = rule.startswith("+") and argument != "" and "|" not in argument
        return not bar or allows_first_argument
    return rule[1:] in _CATEGORIES.split()
