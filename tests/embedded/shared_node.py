"""Inspects the handle of a node that several processes share."""


def hosts(node):
    return node._run._hosted is not None
