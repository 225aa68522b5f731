"""The commands that only machine version 1 logged. They have no parsers, and exist to replay old entries.

lock_scripts   the native forms of redis-py's lock scripts
known_scripts  the native forms of other libraries' scripts
"""
