"""Sources of libraries for tests."""


def library(body, name="lib", function="f", before=""):
    """Return a library with one function."""
    return f"#!lua name={name}\n{before}\nredis.register_function('{function}', function(keys, args)\n{body}\nend)"


COUNTER = library("if keys[1] then redis.call('incr', keys[1]) end n = n + 1 return n", before="local n = 0")
"""Counts its calls in a local variable, after incrementing its key if it is given one."""
