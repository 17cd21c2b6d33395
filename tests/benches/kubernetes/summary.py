"""Condenses the calls that the relay noted. Sizes are in bytes."""

from collections import Counter, defaultdict
from collections.abc import Callable, Iterable
from statistics import fmean, median

from objects import Json
from wire import Call

TXNS = ("create", "update", "delete")


def grouped(calls: Iterable[Call], key: Callable[[Call], str]) -> dict[str, list[Call]]:
    groups = defaultdict(list)
    for call in calls:
        groups[key(call)].append(call)
    return dict(sorted(groups.items()))


def kind(resource: str) -> str:
    return resource if resource in ("leases", "nodes", "pods", "events") else "other"


def outcome(call: Call) -> str:
    return f"failed_{call.operation}" if call.failed else call.operation


def totals(calls: list[Call]) -> Json:
    """`value` is the mean of the values that a call wrote or read. The rest are sums. Zeros are left out."""
    figures = {
        "count": len(calls),
        "value": round(fmean(call.value for call in calls)),
        "leased": sum(call.leased for call in calls),
        "items": sum(call.items for call in calls),
        "received": sum(call.request for call in calls),
        "sent": sum(call.response for call in calls),
    }
    return {name: figure for name, figure in figures.items() if figure}


def table(calls: Iterable[Call], row: Callable[[Call], str], column: Callable[[Call], str] = outcome) -> Json:
    return {name: {cell: totals(each) for cell, each in grouped(group, column).items()} for name, group in grouped(calls, row).items()}


def traffic(calls: list[Call]) -> Json:
    """`other` splits the writes and gets of that kind by resource. `leases`, `events` and `ranges` also split parts of `kinds`."""
    others = [call for call in calls if kind(call.resource) == "other" and call.operation in (*TXNS, "get", "watch_events")]
    return {
        "kinds": table(calls, lambda call: kind(call.resource)),
        "other": table(others, lambda call: call.resource),
        "leases": table((call for call in calls if call.resource == "leases" and call.operation in (*TXNS, "get")), lease_holder),
        "events": table((call for call in calls if call.resource == "events" and call.operation == "create"), lambda call: call.detail),
        "ranges": table(
            (call for call in calls if call.operation in ("list", "count")),
            lambda call: kind(call.resource),
            lambda call: f"{call.operation} {call.detail}",
        ),
        "lease_grants": Counter(call.detail for call in calls if call.operation == "LeaseGrant"),
    }


def lease_holder(call: Call) -> str:
    name = call.key.rpartition("/")[2]
    return "node" if "/kube-node-lease/" in call.key else "kube-apiserver" if name.startswith("apiserver-") else name


def watches(calls: list[Call]) -> Json:
    created = [call for call in calls if call.operation == "watch"]
    return {"options": Counter(call.detail for call in created), "resources": sorted(call.resource for call in created)}


def lives(calls: list[Call], first: str, last: Callable[[list[Call]], bool]) -> Json:
    """The commonest sequence of calls for a pod and its events, from a call `first` up to where `last` holds."""
    sequences = defaultdict(list)
    relevant = (call for call in calls if call.resource in ("pods", "events") and call.operation in (*TXNS, "get"))
    for life in grouped(relevant, lambda call: call.key.rpartition("/")[2].partition(".")[0]).values():
        if first == "delete":
            # A deletion begins with the last get before the Killing event.
            killing = next((at for at, call in enumerate(life) if call.detail == "Killing"), 0)
            gets = [at for at, call in enumerate(life[:killing]) if call.operation == "get"]
            life = life[gets[-1] :] if gets else []
        elif not (life[0].resource == "pods" and life[0].operation == first):
            continue
        if end := next((end for end in range(1, len(life) + 1) if last(life[:end])), 0):
            steps = [f"{call.resource} {outcome(call)}" + (f" {call.detail}" if call.resource == "events" else "") for call in life[:end]]
            sequences[tuple(steps)].append(life[:end])
    if not sequences:
        return {}
    names, same = max(sequences.items(), key=lambda item: len(item[1]))
    return {
        "pods": sum(map(len, sequences.values())),
        "pods_with_these_steps": len(same),
        "steps": [
            {
                "call": name,
                "value": round(fmean(life[at].value for life in same)),
                "leased": same[0][at].leased,
                "after_ms": round(1000 * median(life[at].at - life[0].at for life in same)),
            }
            for at, name in enumerate(names)
        ],
    }


def replacement(calls: list[Call]) -> Json:
    def updates(life: list[Call]) -> int:
        return sum(call.resource == "pods" and outcome(call) == "update" for call in life)

    # A new pod is ready after its binding and three status updates.
    return {
        "new_pod": lives(calls, "create", lambda life: updates(life) == 4),
        "old_pod": lives(calls, "delete", lambda life: outcome(life[-1]) == "delete"),
    }


def compactions(calls: list[Call], start: float) -> list[Json]:
    return [
        {"uptime": round(call.at - start, 1), "call": outcome(call), "detail": call.detail}
        for call in calls
        if call.operation == "Compact" or (call.key == "compact_rev_key" and call.operation in TXNS)
    ]


def pages(calls: list[Call]) -> Json:
    """The options, keys and bytes of each page, for the resources whose lists had more than one key."""
    lists = grouped((call for call in calls if call.operation == "list"), lambda call: call.resource)
    return {
        resource: [[call.detail, call.items, call.response] for call in group]
        for resource, group in lists.items()
        if any(call.items > 1 for call in group)
    }
