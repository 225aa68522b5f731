"""The exact rules that `raftkv help export` and `raftkv help import file` print, and ``--help`` leaves out."""

from typing import Final

EXPORT: Final = """\
Your user needs the permission to run RAFTKV.BACKUP. FILE appears only once it is complete. The file's name never
selects a format, compression or a server, so a name such as dump.rdb, keys.jsonl.gz or db:7001 gets a warning. A
directory or a URL is refused with exit code 2. The command shows its progress on a terminal, and keeps an unencrypted,
uncompressed copy of the data in TMPDIR while it runs.

In JSON Lines, the first line is `{"raftkv_export":"begin","version":1}`, and the last is `{"raftkv_export":"end"}`. If
you write such a file yourself, you may omit both lines. Bytes that are not UTF-8 are written as `{"base64":"/w=="}`, in
keys and in values.

\b
Every other line has these fields. The first three are required.
  key                  the name of the key
  type                 string, hash, list, set, zset, stream or registry
  value                text, or for a collection:
                         list, set  ["a"]
                         hash       {"f":"v"} or [["f","v"]]
                         zset       [["a",1.5],["b","inf"]]
                         stream     [["1-0",["f","v"]]]
  db                   the database; 0 by default
  expires_at_ms        the Unix time at which the key expires
  fields_expire_at_ms  the same for the fields of a hash, by name
  stream               a stream's counters and consumer groups
  more                 true if the next line continues this collection

A collection is written in parts of up to 1,000 elements or about 1 MiB, so it never has to fit in memory.

If the export exits with 1 because of unfinished tasks, the last line gives their number as `tasks_left_out`. An import
of that file copies the keys, and exits with 1 too. With --db, only the tasks of that database count. With the --match
of `raftkv backup export`, no tasks count.

The remaining rules are for --format resp. The target must be a single server, because `redis-cli --pipe` does not follow
the redirections of Redis Cluster. Clients of Redis can see an incomplete collection during the load. Expiry times are
absolute, so the two clocks must agree. Replicated dicts, state machines and files arrive as the keys that store them.

Registry keys, tasks, locks, leases, users and stored settings are left out, and a warning counts them unless you give
--db. Cached scripts are not copied. Function libraries are copied, unless you give --db or the groups of a sharded
cluster have conflicting libraries.

Two more warnings concern what the target supports. A server before Redis 7.4 or Valkey 9.0 rejects the TTLs of hash
fields, so the load reports errors, and the fields stay without TTLs. A server that lacks one of the databases reports
an error too, and stores that database's keys in the previous database. For such a server, export with --db 0. These
warnings do not change the exit code of the export.

Redis must allow RESTORE, with which the export creates consumer groups and empty streams. If a stream has more than
20,000 groups, consumers and pending entries, the export uses XGROUP and XCLAIM instead, and the idle times of that
stream's consumers start again.
"""

IMPORT_FILE: Final = """\
If FILE is something else, such as an archive or another system's internal file, the error names the command to use. The
exit code is then 2 for a URL, an address or a directory, and otherwise 1.

Each key keeps its database, unless --db or the URL of --server names another. A URL that ends in /0 can also mean the
whole cluster. So with such a URL, you must give --db for a file that has no keys in database 0.

Without --replace, the import reads each key that exists. An equal key is counted as "already there", or as `unchanged`
with --json. Any other key is a conflict, and so is a key that your user may not read.

Two keys are equal if they have the same type and content, and their expiry times are within 1 second. In a hash, the
expiry times of the fields must match too. Two streams need the same entries, last ID and consumer groups. Each group
needs the same position, and the same pending entries with their consumers and delivery counts. A registry key is equal
if it has the same value and no lease.

Files of raftkv's file system appear all at once, at the end of the import, beside the files that the cluster already
has. A file is equal if it has the same size and checksum. A file or checkpoint with other content is a conflict, which
is reported as raftfs:PATH. --replace overwrites that file or checkpoint, but never replaces a directory by a file.

Until a large collection is complete, it is named KEY:raftkv-import:… and has a TTL of one hour. Incomplete file content
has a TTL of one day. So a stopped import or a conflict wastes space only for that long. If you suspend an import for
longer, it stops with an error, and you must run it again.

The command keeps an unencrypted, uncompressed copy of the data in TMPDIR while it runs. It holds the directory entries
of all imported files in memory.
"""
