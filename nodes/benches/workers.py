"""Measures what idle workers cost, and how soon one of them gets a job: `python3 workers.py PROGRAM [WORKERS]`.

It starts `dev`, so the processor time is that of all nodes and the broker. The delay is from the request of a command to
the response that a waiting worker gets. That includes storing the event, the saga and the lease.
"""

import asyncio
import json
import os
import re
import resource
import statistics
import sys
import tempfile
import time
from pathlib import Path

IDLE_SECONDS = 60
JOBS = 500

MANIFESTS = {
    "app.yaml": "app: bench",
    "aggregates/order.yaml": """
aggregate: order
initial_state: {}
commands: { place: { events: [{ type: placed }] } }
events: { placed: {} }
""",
    "effects/render.yaml": "effect: render\nworker: {}",
    "sagas/paper.yaml": """
saga: paper
correlate: { order.placed: event.aggregate_id }
starts_on: [order.placed]
on_event:
  order.placed: { work: [{ name: render, effect: { name: render } }] }
  render.succeeded: { complete: true }
  render.failed: { compensate: true }
""",
}

Connection = tuple[asyncio.StreamReader, asyncio.StreamWriter]


async def post(connection: Connection, path: str, body: object) -> bytes:
    """Returns the body of a successful response."""
    reader, writer = connection
    text = json.dumps(body)
    writer.write(f"POST {path} HTTP/1.1\r\nhost: localhost\r\ncontent-length: {len(text)}\r\n\r\n{text}".encode())

    head = await reader.readuntil(b"\r\n\r\n")
    length = re.search(rb"content-length: (\d+)", head)
    response = await reader.readexactly(int(length[1]) if length else 0)
    if not head.startswith(b"HTTP/1.1 2"):
        raise RuntimeError(response.decode())
    return response


async def work(connection: Connection, taken_at: asyncio.Queue[float]) -> None:
    while True:
        if response := await post(connection, "/v1/jobs/render/take", {}):
            now = time.perf_counter()
            job = json.loads(response)
            await post(connection, "/v1/jobs/render/complete", {"id": job["id"], "lease": job["lease"]})
            taken_at.put_nowait(now)


def cpu_seconds(pid: int) -> float:
    fields = Path(f"/proc/{pid}/stat").read_text().rsplit(")", 1)[1].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


async def idle_percent(pid: int) -> float:
    before = cpu_seconds(pid)
    await asyncio.sleep(IDLE_SECONDS)
    return 100 * (cpu_seconds(pid) - before) / IDLE_SECONDS


async def measure(pid: int, port: int, workers: int) -> None:
    taken_at: asyncio.Queue[float] = asyncio.Queue()
    async with asyncio.TaskGroup() as group:
        connections = [await asyncio.open_connection("127.0.0.1", port) for _ in range(workers)]
        tasks = [group.create_task(work(connection, taken_at)) for connection in connections]
        print(f"{workers} idle workers: {await idle_percent(pid):.1f} % of a core")

        client = await asyncio.open_connection("127.0.0.1", port)
        delays_ms = []
        for nth in range(JOBS):
            sent_at = time.perf_counter()
            await post(client, f"/v1/commands/order/o-{nth}", {"command": "place"})
            delays_ms.append(1000 * (await taken_at.get() - sent_at))

        percentiles = statistics.quantiles(delays_ms, n=100)
        print(f"from command to worker: median {percentiles[49]:.1f} ms, 99 % {percentiles[98]:.1f} ms")
        for task in tasks:
            task.cancel()


async def main(program: str, workers: int, folder: Path) -> None:
    for name, text in MANIFESTS.items():
        (folder / "app" / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / "app" / name).write_text(text)

    addresses = ["--listen", "127.0.0.1:0", "--broker-listen", "127.0.0.1:0"]
    with (folder / "log").open("w") as log:
        dev = await asyncio.create_subprocess_exec(
            program, "dev", folder / "app", "--data", folder / "data", *addresses, stdout=asyncio.subprocess.PIPE, stderr=log
        )
    try:
        assert dev.stdout is not None
        gateway = re.search(rb"gateway +http://127.0.0.1:(\d+)", await dev.stdout.readuntil(b"ready in"))
        assert gateway is not None
        await measure(dev.pid, int(gateway[1]), workers)
    finally:
        dev.terminate()
        await dev.wait()


if __name__ == "__main__":
    files_max = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    with tempfile.TemporaryDirectory() as scratch:
        asyncio.run(main(sys.argv[1], int(sys.argv[2]) if len(sys.argv) > 2 else 1000, Path(scratch)))
