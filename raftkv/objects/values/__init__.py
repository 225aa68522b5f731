"""The stored form of Python values, for collections, tasks and machines.

::

    json_values.py       JSON encoding of values
    tagged_json.py       the stored form of what plain JSON cannot hold
    mappings.py          decodes a declared Counter or OrderedDict
    refusals.py          says which part of a value cannot be stored
    time_zones.py        warns when only the offset of a time zone is stored
    pydantic_values.py   JSON encoding of Pydantic models
    unknown_fields.py    keeps the stored fields that a program's classes lack
    nesting.py           the limit on the depth of a value
    origins.py           remembers where the objects that were read came from
    record_fields.py     the fields of a dataclass, Struct or attrs instance
    value_parts.py       relates the parts of a value to the parts of its JSON
    untyped_parts.py     finds the parts of a value that would arrive converted for lack of an annotation
    round_trip.py        checks that a value survives JSON encoding
    identical.py         recognises a value that needs no such check
"""
