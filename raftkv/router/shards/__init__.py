"""Redis Cluster's rules for the requests of a sharded group.

::

    feature.py     redirects, holds or refuses requests as they arrive, and follows the changes of the slot map
    requests.py    the slots that a request declares
    addresses.py   where a MOVED sends its client
"""
