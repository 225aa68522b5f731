"""Finds a short cycle in each part of the dependency graph that has one, and names and explains it.

Whether there is a cycle is decided exactly, in linear time. The search for a short one has a budget, so it may return
a longer cycle than the shortest.
"""

from collections import deque
from collections.abc import Iterator, Sequence

from raftkv_cli.chaos.append.dependencies import Dependencies, Dependency
from raftkv_cli.chaos.append.explanation import REALTIME, Finding

SEARCH_BUDGET = 100_000
"""About how many vertices to visit in the search for a shorter cycle in one component."""
MAX_STEPS_SHOWN = 12


def cyclic_components(successors: Sequence[Sequence[int]]) -> Iterator[list[int]]:
    """Yield the strongly connected components of more than one vertex, by Tarjan's algorithm without recursion."""
    finished = len(successors) + 1
    low = [0] * len(successors)  # 0 until a vertex is visited; then the lowest depth in `stack` that it reaches
    stack: list[int] = []
    for root in reversed(range(len(successors))):  # most edges lead to higher vertices, so the paths stay short
        if low[root]:
            continue
        stack.append(root)
        low[root] = len(stack)
        path = [(root, len(stack), iter(successors[root]))]
        while path:
            vertex, depth, remaining = path[-1]
            for successor in remaining:
                if not low[successor]:
                    stack.append(successor)
                    low[successor] = len(stack)
                    path.append((successor, len(stack), iter(successors[successor])))
                    break
                low[vertex] = min(low[vertex], low[successor])
            else:
                path.pop()
                if low[vertex] < depth:
                    low[path[-1][0]] = min(low[path[-1][0]], low[vertex])
                    continue
                component = stack[depth - 1 :]
                del stack[depth - 1 :]
                for each in component:
                    low[each] = finished
                if len(component) > 1:
                    yield component


def short_cycle(graph: Dependencies, component: list[int]) -> list[int]:
    """Return the transactions of a short cycle in `component`, in order, from the one that began first."""
    transactions, inside = graph.transactions, set(component)

    def backward_reach(vertex: int) -> int:
        """How far back in time an edge leads. One that leads far back is probably in a short cycle."""
        later = (each for each in graph.successors[vertex] if each < len(transactions) and each in inside)
        return max((transactions[vertex].begin - transactions[each].end for each in later), default=-len(transactions))

    starts = sorted((vertex for vertex in component if vertex < len(transactions)), key=backward_reach, reverse=True)
    best = _shortest_cycle_through(starts[0], graph, inside)
    for start in starts[1 : 2 + SEARCH_BUDGET // len(component)]:
        if len(best) == 2:
            break
        best = min(best, _shortest_cycle_through(start, graph, inside), key=len)
    first = best.index(min(best))
    return best[first:] + best[:first]


def _shortest_cycle_through(start: int, graph: Dependencies, inside: set[int]) -> list[int]:
    """Search breadth first. Junctions add nothing to the length, so they go to the front of the queue."""
    count = len(graph.transactions)
    parents = {start: start}
    queue = deque([start])
    while start not in graph.successors[vertex := queue.popleft()]:
        for successor in graph.successors[vertex]:
            if successor in inside and successor not in parents:
                parents[successor] = vertex
                (queue.append if successor < count else queue.appendleft)(successor)
    path = [vertex]
    while path[-1] != start:
        path.append(parents[path[-1]])
    return [each for each in reversed(path) if each < count]


def cycle_finding(graph: Dependencies, cycle: list[int]) -> Finding:
    """Name and explain `cycle`."""
    transactions = [graph.transactions[vertex] for vertex in cycle]
    kinds, sentences = [], []
    for at, transaction in enumerate(transactions):
        following = (at + 1) % len(cycle)
        name, next_name = f"T{at + 1}", f"T{following + 1}"
        kind, reason = graph.reason(transaction, transactions[following], name, next_name)
        kinds.append(kind)
        sentences.append(f"{name} comes before {next_name}, because {reason}.")
    if len(cycle) > MAX_STEPS_SHOWN:
        sentences[MAX_STEPS_SHOWN - 1 :] = [f"{len(cycle) - MAX_STEPS_SHOWN + 1} more steps lead back to T1."]
    sentences.append("So T1 comes before itself, and no order of the transactions explains what they saw.")
    return Finding(cycle_name(kinds), transactions[:MAX_STEPS_SHOWN], sentences)


def cycle_name(kinds: Sequence[Dependency]) -> str:
    """Return Adya's name for a cycle with these dependencies, as Elle refines it."""
    missed = [kind is Dependency.READ_WRITE for kind in kinds]
    if not any(missed):
        name = "G1c" if Dependency.WRITE_READ in kinds else "G0"
    elif sum(missed) == 1:
        name = "G-single"
    else:
        name = "G2-item" if any(missed[at - 1] and missed[at] for at in range(len(kinds))) else "G-nonadjacent"
    return name + REALTIME * (Dependency.REAL_TIME in kinds)
