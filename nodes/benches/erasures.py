"""Measures what erasures cost: `python3 erasures.py PROGRAM NATS_SERVER [EVENTS [ERASURES [SECONDS]]]`.

Two processes of `serve all` have a summary of a million events. Then 1,000 orders are erased within an hour, while wrk sends
commands for another aggregate type as fast as it can. The same load runs without erasures before and afterwards, for a
twelfth of that time each.
The speed of a shared machine varies, so it also times a fixed loop during each load.
It fails if a replica ends with another total than the remaining orders give.
"""

import contextlib
import json
import re
import socket
import statistics
import subprocess
import sys
import tempfile
import threading
import time
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

EVENTS_PER_ORDER = 5
CONNECTIONS = 16
GOAL = 0.85

MANIFESTS = {
    "app.yaml": "app: bench",
    "aggregates/order.yaml": """
aggregate: order
initial_state: {}
commands:
  add: { events: [{ type: added, payload: { cents: = int(command.payload.cents) } }] }
  forget: { erase: true }
events: { added: {} }
""",
    "aggregates/meter.yaml": """
aggregate: meter
initial_state: {}
commands: { add: { events: [{ type: added }] } }
events: { added: {} }
""",
    "projections/revenue.yaml": """
projection: revenue
on:
  order.added:
    view_id: "'all'"
    project: { set: { cents: = view.?cents.orValue(0) + event.payload.cents, events: = view.?events.orValue(0) + 1 } }
""",
    "projections/meters.yaml": """
projection: meters
on: { meter.added: { view_id: event.aggregate_id, project: { view: { version: = event.version } } } }
""",
}
# The arguments are the aggregate type, the number of its ids, and the number of earlier commands.
# An event of order N has N cents.
LOAD = """
local kind, ids, count
function init(args) kind, ids, count = args[1], tonumber(args[2]), tonumber(args[3]) end
function request()
  count = count + 1
  local id = count % ids
  return wrk.format("POST", "/v1/commands/" .. kind .. "/" .. id, nil, '{"command": "add", "payload": {"cents": ' .. id .. '}}')
end
"""


def free_port() -> int:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        return int(listener.getsockname()[1])


def call(url: str, body: object = None) -> Any:
    """Repeats a request until it succeeds."""
    data = None if body is None else json.dumps(body).encode()
    for _ in range(600):
        with contextlib.suppress(OSError), urllib.request.urlopen(url, data, timeout=30) as response:
            return json.load(response)
        time.sleep(0.2)
    raise SystemExit(f"{url} does not succeed")


def start(stack: contextlib.ExitStack, log: Path, words: list[str]) -> None:
    process = stack.enter_context(subprocess.Popen(words, stdout=log.open("w"), stderr=subprocess.STDOUT))
    stack.callback(process.kill)


def start_installation(stack: contextlib.ExitStack, root: Path, program: str, nats_server: str) -> list[str]:
    """Returns the URLs of the two processes."""
    port = free_port()
    start(stack, root / "nats.log", [nats_server, "-js", "-a", "127.0.0.1", "-p", str(port), "-sd", str(root / "nats")])

    urls = []
    for name in "ab":
        address = f"127.0.0.1:{free_port()}"
        words = [program, "serve", "all", "--app", "bench", "--data", str(root / name), "--listen", address]
        words += ["--broker", f"nats://127.0.0.1:{port}", "--set", f"advertise=http://{address}"]
        start(stack, root / f"{name}.log", [*words, "--events-gib", "16", "--workflow-gib", "1", "--journal-gib", "1"])
        urls.append(f"http://{address}")
        call(f"http://{address}/health")

    while subprocess.run([program, "deploy", root / "app", "--node", urls[0]], capture_output=True).returncode:
        time.sleep(1)
    for url in urls:
        call(f"{url}/ready")
    return urls


def commands_a_second(root: Path, url: str, kind: str, ids: int, seconds: int, earlier: int = 0) -> float:
    words = ["wrk", "-t1", f"-c{CONNECTIONS}", f"-d{seconds}s", "--timeout", "30s", "-s", str(root / "load.lua"), url]
    words += ["--", kind, str(ids), str(earlier)]
    output = subprocess.run(words, capture_output=True, text=True, check=True).stdout

    requests = re.search(r"(\d+) requests in", output)
    failed = re.search(r"Non-2xx or 3xx responses: (\d+)", output)
    if failed:
        print(f"{failed[1]} commands have failed")
    return (int(requests[1] if requests else 0) - int(failed[1] if failed else 0)) / seconds


def loops_a_second() -> float:
    """The speed of the CPU. It takes a few milliseconds, and counts only the time of this thread."""
    began = time.thread_time()
    sum(number * number for number in range(40_000))
    return 1 / (time.thread_time() - began)


def measure_load(root: Path, url: str, seconds: int, when: str) -> tuple[float, float]:
    """Returns the commands a second, and the mean speed of the CPU."""
    with ThreadPoolExecutor() as pool:
        load = pool.submit(commands_a_second, root, url, "meter", 10_000, seconds)
        speeds = []
        while not load.done():
            speeds.append(loops_a_second())
            time.sleep(0.5)

    speed = statistics.mean(speeds)
    print(f"{when}: {load.result():.0f} commands and {speed:.0f} loops a second", flush=True)
    return load.result(), speed


def erase(url: str, orders: list[int], seconds: int) -> None:
    began = time.monotonic()
    for number, order in enumerate(orders):
        time.sleep(max(0, began + number * seconds / len(orders) - time.monotonic()))
        call(f"{url}/v1/commands/order/{order}", {"command": "forget"})


def totals(urls: list[str]) -> list[dict[str, Any]]:
    """Each gateway asks the replicas in turn."""
    return [call(f"{url}/v1/query/revenue/all") for url in urls for _ in range(10)]


def events_of(url: str, order: int) -> int:
    return int(call(f"{url}/admin/aggregate/order/{order}")["version"])


def measure(root: Path, urls: list[str], events: int, erasures: int, seconds: int) -> bool:
    ids = events // EVENTS_PER_ORDER
    commands_a_second(root, urls[0], "order", ids, 1)
    while (stored := totals(urls)[0]["row"]["events"]) < events:
        commands_a_second(root, urls[0], "order", ids, 1 + events // 100_000, stored)

    before, speed_before = measure_load(root, urls[0], seconds // 12, "before")
    row = totals(urls)[0]["row"]
    orders = [1 + number * (ids - 1) // erasures for number in range(erasures)]
    expected = row["cents"] - sum(order * events_of(urls[0], order) for order in orders)

    erasing = threading.Thread(target=erase, args=(urls[1], orders, seconds))
    erasing.start()
    meanwhile, speed_meanwhile = measure_load(root, urls[0], seconds, "meanwhile")
    erasing.join()

    ended = time.monotonic()
    while call(f"{urls[0]}/admin/erasures?unfinished=true")["erasures"]:
        time.sleep(1)
    print(f"all views and files are clean {time.monotonic() - ended:.0f} s after the load")
    found = {json.dumps([total["row"]["cents"], total.get("includes_erased")]) for total in totals(urls)}
    print(f"totals and marks: {sorted(found)}; the remaining orders have {expected}")

    after, speed_after = measure_load(root, urls[0], seconds // 12, "afterwards")
    share = 2 * meanwhile / (before + after)
    share_at_equal_speed = 2 * (meanwhile / speed_meanwhile) / (before / speed_before + after / speed_after)
    builds = [(root / f"{name}.log").read_text().count("built again without the erased events") for name in "ab"]

    print(f"{row['events']} events, {erasures} erasures in {seconds} s; builds of the two replicas: {builds}")
    print(f"commands keep {share:.0%} of their rate, and {share_at_equal_speed:.0%} at an equal speed of the CPU")
    return found == {json.dumps([expected, None])} and share >= GOAL


def main() -> None:
    program, nats_server, *sizes = sys.argv[1:]
    events, erasures, seconds = [*map(int, sizes), *[1_000_000, 1_000, 3_600][len(sizes) :]]

    with contextlib.ExitStack() as stack:
        root = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        for name, text in {**{f"app/{name}": text for name, text in MANIFESTS.items()}, "load.lua": LOAD}.items():
            (root / name).parent.mkdir(parents=True, exist_ok=True)
            (root / name).write_text(text)

        urls = start_installation(stack, root, program, nats_server)
        sys.exit(0 if measure(root, urls, events, erasures, seconds) else 1)


if __name__ == "__main__":
    main()
