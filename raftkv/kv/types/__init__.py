"""How collections and long strings are stored as rows, and the operations on those rows.

Nothing here knows a command.

Modules:
    collection          the value row that all collections share
    hash_set            the elements of hashes and sets
    packed              the elements of a small hash or set, inside its value row
    packed_zset         the same for a small sorted set
    conversion          when a packed collection becomes element rows
    hash_ttl            the TTLs of hash fields
    list                the elements of lists
    zset                the members of sorted sets, and their ranges
    long_members        the members of sorted sets that are too long for a row key
    rank_index          the counted B-tree that finds ranks in large sorted sets
    rank_migration      builds that tree for the sorted sets that version 1 wrote
    zset_bounds_cache   cached first and last rows of sorted sets, for skipping tombstones
    stream              stream entries and IDs
    stream_groups       consumer groups and pending entries
    chunked_string      the chunks of long strings
    string_edit         changes part of a string in either form
    copy                copies a collection of any type
"""
