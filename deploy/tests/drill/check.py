"""Compares what clients, service and worker have recorded with the events, the views and the sagas."""

import collections
import datetime
import functools
import itertools
import time

from cluster import PROCESSES, SERVERS, Broken, until
from load import TENANTS

# As in the manifests.
DEADLINE_S, TICK_S = 25, 5


def seconds(text):
    return datetime.datetime.fromisoformat(text.replace("Z", "+00:00")).timestamp()


def open_instances(cluster):
    return [
        each
        for tenant in TENANTS
        for each in cluster.lines("saga", "ls", "--open", "--limit", "100000", "--tenant", tenant)
        if each["saga"] != "watch"
    ]


def decide(cluster, parked, faults, may_retry=False):
    """Settles parked at-most-once effects, as the manual tells an operator. Other effects may wait only after a restore."""
    for tenant in TENANTS:
        for each in cluster.lines("saga", "ls", "--cause", "recovery", "--tenant", tenant) if may_retry else []:
            # The backup is exact (INV-CUT-1). Only the lost occurrences of a schedule are listed.
            if each["saga"] != "watch":
                faults["held command"].append(f"{tenant} {each['saga']} {each['correlation']}")
            cluster.cli("saga", "resume", each["saga"], each["correlation"], "--tenant", tenant)
        for each in cluster.lines("effect", "ls", "--stage", "parked", "--tenant", tenant):
            if each["effect"] in ("notice", "beat"):
                parked.add((tenant, each["saga"]["correlation"] if each["effect"] == "notice" else each["command_id"]))
                cluster.cli("effect", "settle", each["command_id"], "succeeded", "--reason", "drill", "--tenant", tenant)
                continue
            if not may_retry:
                faults["parked effect"].append(f"{tenant} {each['effect']} {each['saga']}: {each['reason']}")
            # The service knows the keys, and a call with a new key counts as doubled.
            cluster.cli("effect", "retry", each["command_id"], "--may-repeat", "--reason", "drill", "--tenant", tenant)


def rows(cluster, process, view, tenant):
    def read(path):
        status, page = cluster.ask(process, path, None, {"x-tenant-id": tenant})
        return status == 200 and page

    found, after = {}, ""
    while after is not None:
        path = f"/v1/query/{view}?limit=1000" + f"&after={after}" * bool(after)
        page = until(f"{view} of {tenant} cannot be read", functools.partial(read, path), 60)
        found.update((row["id"], row["row"]) for row in page["rows"])
        after = page["next"]
    return found


def missing_commands(load, tenant, messages, is_restored):
    """The accepted commands that are not in the stream at the sequence of their response."""
    stored = {(message["seq"], message["aggregate"], message["id"], message.get("command_id")) for message in messages}
    return [
        str(each)
        for each in load.accepted
        if each["tenant"] == tenant
        and (tenant, each["id"]) not in load.erased
        and not is_restored(each)
        and (each["stream_seq"], each["aggregate"], each["id"], each["command_id"]) not in stored
    ]


def wrong_editions(operator, name, order, events):
    """The events of an order that an edition has decided which was not active any more, or not yet."""
    return [
        f"{name} is {kind} by edition {payload['edition']} instead of {allowed}"
        for kind, payload, stored_at in events
        if "edition" in payload
        and int(payload["edition"]) not in (allowed := operator.editions_between(order["sent"], stored_at))
    ]


def wrong_dead_letters(cluster, load, lost_orders):
    """Only one kind is right: a signal that was accepted unchecked, for an order that a restore has lost (INV-SIGNAL-1)."""
    unchecked = {who for who in lost_orders if load.orders[who].get("is_unchecked")}

    def is_right(letter):
        named = any(letter["tenant_id"] == tenant and f'"{id}"' in letter["cause"]["detail"] for tenant, id in unchecked)
        return named and letter["cause"]["kind"] == "instance_not_found"

    return [str(letter)[:300] for letter in cluster.lines("dlq", "ls") if not is_right(letter)]


def row_of_customer(events, edition):
    """A restore can lose the registration of a customer whose address is changed later."""
    row = {key: value for _, payload, _ in events for key, value in payload.items()}
    if any(kind == "registered" for kind, _, _ in events):
        row["edition"] = str(edition)
    return row


def differing_replicas(cluster):
    def extents():
        states = [cluster.events_at(server).get("state", {}) for server in SERVERS]
        return {(state.get("last_seq"), state.get("messages")) for state in states}

    def are_equal():
        found = extents()
        return len(found) == 1 and (None, None) not in found

    try:
        until("", are_equal, 20)
    except Broken:
        return [f"the last sequences and the numbers of the events are {extents()}"]
    return []


def check(cluster, load, operator, readers):
    """Returns the faults by kind, and counts that are no faults."""
    load.end()
    faults, counts, parked = collections.defaultdict(list, readers.faults), collections.Counter(readers.counts), set()

    def is_quiet():
        decide(cluster, parked, faults, bool(load.restores))
        is_building = any(cluster.probe(name)[1].get("catching_up") for name in PROCESSES)
        return load.is_idle() and not is_building and not open_instances(cluster)

    try:
        until("", is_quiet, 150, 4)
    except Broken:
        for each in open_instances(cluster):
            why = cluster.cli("saga", "why", each["saga"], each["correlation"], "--tenant", each["tenant_id"])[1]
            faults["never ends"].append(
                f"{each['tenant_id']} {each['saga']} {each['correlation']}: {' '.join(why.split())[:300]}"
            )
        if not load.is_idle():
            faults["never ends"].append("a request of a client is never decided")

    def is_restored(order):
        """A restore loses what came after its backup."""
        return any(order["began"] < end and order["began"] > backup - 120 for backup, end in load.restores)

    faults["unexpected response"] += [
        text for at, text in load.surprises if not any(backup < at < end + 150 for backup, end in load.restores)
    ]
    faults["doubled call"] += [
        f"{key} has the keys {keys}" for key, keys in list(load.calls.items()) if key[0] == "beat" and len(keys) > 1
    ]
    lost_orders = set()
    for tenant in load.tenants():
        events, read_at = collections.defaultdict(list), time.time()
        emails = {}
        messages = cluster.lines("event", "ls", "--limit", "1000000", "--tenant", tenant)
        faults["accepted command missing"] += missing_commands(load, tenant, messages, is_restored)
        for message in messages:
            kind, id = message["aggregate"], message["id"]
            if message["kind"] != "events" and (kind != "customer" or message["kind"] != "refused"):
                faults["extra event"].append(f"{tenant}: {message}")
            for event in message.get("events") or []:
                events[kind, id].append((event["event_type"], event.get("payload"), seconds(message["stored_at"])))
                if kind == "customer":
                    emails[id] = event["payload"].get("email")
                    if emails[id] and list(emails.values()).count(emails[id]) > 1:
                        faults["unique value owned twice"].append(f"{tenant} {emails[id]} at {message['seq']}")

        issued = [payload for _, payload, _ in events["book", "numbers"]]
        numbers = {each["order"]: each["number"] for each in issued}
        if [each["number"] for each in issued] != list(range(1, len(numbers) + 1)):
            faults["extra event"].append(f"{tenant} has {len(issued)} numbers for {len(numbers)} orders")

        for (owner, id), order in load.orders.items():
            if owner == tenant:
                check_order(load, (tenant, id), order, events["order", id], numbers, parked, is_restored(order), faults, counts)
                if is_restored(order) and all(kind != "placed" for kind, _, _ in events["order", id]):
                    lost_orders.add((tenant, id))
                faults["wrong edition"] += wrong_editions(operator, f"{tenant}/{id}", order, events["order", id])

        dues = sorted(round(seconds(payload["due"])) for _, payload, _ in events["book", "ticks"])
        counts["ticks"] += len(dues)
        for before, after in itertools.pairwise(dues):
            if after == before:
                faults["extra event"].append(f"{tenant} has the occurrence of {before} twice")
            elif after - before != TICK_S and not any(
                before < end + TICK_S and after > backup - TICK_S for backup, end in load.restores
            ):
                faults["lost occurrence"].append(f"{tenant} between {before} and {after}")
        if not dues or dues[-1] < read_at - 30:
            faults["lost occurrence"].append(f"the schedule of {tenant} has stopped")

        pokes = collections.Counter((payload["batch"], payload["customer"]) for _, payload, _ in events["book", "pokes"])
        for (owner, name), batch in load.batches.items():
            if owner == tenant:
                items = cluster.lines("batch", "items", batch, "--tenant", tenant)
                counts["batch items"] += len(items)
                faults["batch"] += [
                    f"{tenant} {name}: {item} was applied {pokes[name, item['correlation']]} times"
                    for item in items
                    if (tenant, item["correlation"]) not in load.erased
                    and (item["outcome"], pokes[name, item["correlation"]]) != ("done", 1)
                ]

        wanted = {
            "orders": {
                id: {"trail": [name for name, _, _ in each]} for (kind, id), each in events.items() if kind == "order" and each
            },
            "customers": {
                id: row_of_customer(each, operator.switches[-1].edition)
                for (kind, id), each in events.items()
                if kind == "customer" and each[-1][0] != "erased"
            },
        }
        faults["erasure"] += [
            f"{tenant} {id} has the events {events['customer', id]}"
            for owner, id in load.erased
            if owner == tenant and [name for name, _, _ in events["customer", id]] != ["erased"]
        ]
        faults["lost event"] += [
            f"{tenant} {id}"
            for (owner, id), at in load.customers.items()
            if owner == tenant and id not in emails and not is_restored({"began": at})
        ]
        # A gateway uses the replicas in turn.
        for view, gateway in [(view, gateway) for view in wanted for gateway in PROCESSES * 3]:
            found = rows(cluster, gateway, view, tenant)
            faults["view differs"] += [
                f"{tenant} {view} {id}: {found.get(id)} instead of {wanted[view].get(id)}"
                for id in {*found, *wanted[view]}
                if found.get(id) != wanted[view].get(id)
            ]

    faults["outdated process"] += operator.outdated_processes()
    faults["replicas differ"] += differing_replicas(cluster)
    faults["dead letter"] += wrong_dead_letters(cluster, load, lost_orders)
    counts.update(
        {
            "repeated calls": sum(len(keys) - 1 for keys in load.calls.values() if keys),
            "parked at-most-once": len(parked),
            "lost leases": load.lost_leases,
        }
    )
    return {kind: found for kind, found in faults.items() if found}, dict(counts)


def check_order(load, who, order, events, numbers, parked, is_restored, faults, counts):
    name, trail = "/".join(who), [kind for kind, _, _ in events]
    keys = {effect: load.calls.get((effect, *who), []) for effect in ("charge", "refund", "render", "notice")}
    if "placed" not in trail:
        counts["lost by a restore"] += is_restored
        faults["lost event"] += [name] * (not is_restored)
        return
    # After a restore, a step that was lost can be done by the parent instead of the child, or the other way round.
    faults["doubled call"] += [
        f"{name} {effect} has the keys {sorted(set(each))}"
        for effect, each in keys.items()
        if len(set(each)) > 1 and not (is_restored and effect == "refund")
    ]
    faults["doubled call"] += [f"{name} has got {len(keys['notice'])} notices"] * (len(keys["notice"]) > 1)
    ends = [(kind, payload) for kind, payload, _ in events if kind in ("shipped", "cancelled")]
    if len(ends) > 1 or len(trail) != len(set(trail)):
        faults["extra event"].append(f"{name}: {trail}")
    if not ends:
        faults["never ends"].append(f"{name}: {trail}")
        return
    end, payload = ends[0]
    outcome = payload.get("reason", end)
    counts[outcome] += 1
    if is_restored:
        return

    deadline = events[0][2] + DEADLINE_S
    allowed = {
        "silent": ["deadline"],
        "declined": ["declined", "deadline"],
        "approved": ["shipped"] + ["deadline"] * (order.get("approved", deadline) > deadline - 1),
    }[order["kind"]]
    if outcome not in allowed and (outcome, (who[0], order["customer"]) in load.erased) != ("no_row", True):
        faults["extra event"].append(f"{name} is {outcome}, but was {order['kind']}")
    counts["cancelled by an outage"] += order["kind"] == "approved" and outcome == "deadline"
    faults["lost event"] += [f"the payment of {name}"] * ("paid" in order and "paid" not in trail)
    faults["doubled call"] += [f"the job of {name} has two results"] * (len(load.results[who]) > 1)
    if end == "shipped":
        faults["lost call"] += [
            f"{name} {effect}"
            for effect in ("charge", "render", "notice")
            if not keys[effect] and (effect != "notice" or who not in parked)
        ]
        faults["extra call"] += [f"{name} is shipped and refunded"] * bool(keys["refund"])
        got, wanted = (
            (payload["number"], payload["tier"], {payload["pdf"]}),
            (numbers.get(who[1]), order["tier"], load.results[who]),
        )
        faults["wrong value"] += [f"{name} has {got} instead of {wanted}"] * (got != wanted)
    else:
        faults["lost call"] += [f"{name} refund"] * bool(order["kind"] != "declined" and keys["charge"] and not keys["refund"])
        faults["extra call"] += [f"{name} is cancelled, and has a notice"] * bool(keys["notice"])
