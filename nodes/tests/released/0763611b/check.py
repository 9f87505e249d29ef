#!/usr/bin/env python3
"""Opens data that an earlier release stored, with today's binary, and uses all of it.

usage: CLOUDLYSIS=path/to/cloudlysis check.py [FOLDER]        (default: the folder of this file; needs Python 3 and a C compiler)

For each data-*.tar.xz in FOLDER: 84 orders of two tenants, a saga that waits for a signal, another one that is paused, an effect that ran out
of attempts, dead letters, a schedule, histories, an index, two versions of a view, a cursor and a position. All must be there, go on and end.
backup.tar.xz is a backup of the same system: it must restore. Prints one line last; exit code 1 when anything is lost.
"""
import json, os, pathlib, shutil, socket, subprocess, sys, tempfile, time, urllib.error, urllib.parse, urllib.request

BINARY = os.environ.get("CLOUDLYSIS", "cloudlysis")
HERE = pathlib.Path(sys.argv[1] if len(sys.argv) > 1 else __file__).resolve()
HERE = HERE if HERE.is_dir() else HERE.parent
sys.path.insert(0, str(pathlib.Path(__file__).resolve().parent.parent))
import then


def free_port():
    with socket.socket() as s:
        s.bind(("127.0.0.1", 0))
        return s.getsockname()[1]


class Node:
    def __init__(self, data, log, broker=None):
        self.url = f"http://127.0.0.1:{free_port()}"
        self.process = subprocess.Popen(
            [BINARY, "dev", str(HERE / "app"), "--data", str(data), "--listen", self.url[7:],
             *(["--broker", broker] if broker else ["--broker-listen", f"127.0.0.1:{free_port()}"])],
            stdout=log, stderr=subprocess.STDOUT)
        self.until(lambda: self.http("GET", "/ready")[0] == 200, "the node is ready")

    def http(self, method, path, body=None, tenant="acme"):
        data = None if body is None else json.dumps(body).encode()
        request = urllib.request.Request(self.url + path, method=method, data=data, headers={"x-tenant-id": tenant})
        try:
            with urllib.request.urlopen(request, timeout=20) as answer:
                return answer.status, json.load(answer)
        except urllib.error.HTTPError as error:
            return error.code, json.loads(error.read() or b"null")
        except OSError:
            return 0, None

    def cli(self, *arguments):
        done = subprocess.run([BINARY, *arguments, "--tenant", "acme", "--node", self.url, "--json"], capture_output=True, text=True)
        return [json.loads(line) for line in done.stdout.splitlines() if line.startswith("{") and line.endswith("}")]

    def status(self, order, tenant="acme"):
        code, row = self.http("GET", f"/v1/query/orders/{order}", tenant=tenant)
        return row["row"]["status"] if code == 200 else code

    def until(self, holds, what, seconds=30):
        end = time.time() + seconds
        while not holds():
            if time.time() > end or self.process.poll() is not None:
                raise AssertionError(f"not so after {seconds} s: {what}")
            time.sleep(0.05)


def same(got, want, what):
    if got != want:
        raise AssertionError(f"{what}: {got!r} instead of {want!r}")


def views(node, page):
    """What was stored about views: an index, a retired version, a dead letter; and what a client kept: a cursor and a position."""
    query = {"limit": 2, "sort": "-decimal(total)", "filter": 'kind == "plain"', "after": page["next"], "at_least": page["as_of"]}
    code, rest = node.http("GET", "/v1/query/prices?" + urllib.parse.urlencode(query))
    same((code, [(row["id"], row["row"]["edition"]) for row in rest.get("rows", [])]), (200, [("o-36", 2), ("o-35", 2)]), "the next page")
    node.until(lambda: node.http("GET", "/v1/query/kinds/plain")[0] == 200, "the view kinds is there")
    same(node.http("GET", "/v1/query/kinds/plain")[1]["row"]["orders"], 40, "a sum")


def restore(folder, log):
    """Restores the backup on an empty broker, and returns the broker's process and address."""
    address = f"127.0.0.1:{free_port()}"
    broker = subprocess.Popen([BINARY, "serve", "broker", "--listen", address, "--data", str(folder / "broker")], stdout=log, stderr=log)
    for _ in range(100):
        with socket.socket() as probe:
            if probe.connect_ex(("127.0.0.1", int(address.split(":")[1]))) == 0:
                break
        time.sleep(0.1)
    subprocess.run([BINARY, "restore", "--from", str(folder / "backup"), "--broker", "nats://" + address, "--data", str(folder / "data")], stdout=log, stderr=log)
    return broker, "nats://" + address


def use(node, answers, restored):
    node.until(lambda: node.status("wait2") == "placed" and node.http("GET", "/v1/query/prices/wait2")[0] == 200, "the views are there")
    views(node, answers["page"])
    history = subprocess.run([BINARY, "saga", "show", "fulfil", "o-1", "--history", "--tenant", "acme", "--node", node.url], capture_output=True, text=True).stdout
    same([step for step in ("order_placed", "call.succeeded", "close.accepted") if step not in history], [], "missing in a history")
    for name, (_, before) in answers["commands"].items():
        tenant, order = name.split("/")
        kind = "plain" if order.startswith("o-") else order.rstrip("2")
        cents = {"wait": 7, "away": 8, "poison": 0, "wait2": 9}.get(order) if kind != "plain" else 100 + int(order[2:])
        same(node.status(order, tenant), "closed" if kind == "plain" else "placed", f"view of {name}")
        body = {"command": "place", "payload": {"kind": kind, "cents": cents}, "command_id": before["command_id"]}
        code, again = node.http("POST", f"/v1/commands/order/{order}", body, tenant)
        same((restored or again["duplicate"], again["stream_seq"]), (True, before["stream_seq"]), f"{name}, commanded again")
    same(node.http("POST", "/v1/commands/order/o-1", {"command": "close", "payload": {"by": "me"}})[1]["code"], "not_placed", "state of o-1")
    same(len([row for row in node.cli("dlq", "ls") if "poison" in row["key"]]), 2, "dead letters of the saga and of a view")
    same([row["schedule"] for row in node.cli("schedule", "ls")], ["yearly"], "schedules")
    parked = node.cli("effect", "ls", "--stage", "parked")
    same([row["effect"] for row in parked], ["absent"], "parked effects")
    if restored:
        return
    node.cli("effect", "settle", parked[0]["command_id"], "succeeded", "--payload", "{}", "--reason", "kept")
    node.cli("saga", "signal", "fulfil", "wait2", "go")
    node.cli("saga", "signal", "fulfil", "wait", "go")
    node.cli("saga", "resume", "fulfil", "wait")
    for order in ("away", "wait", "wait2"):
        node.until(lambda: node.status(order) == "closed", f"{order} is closed")
    node.http("POST", "/v1/commands/order/new", {"command": "place", "payload": {"kind": "plain", "cents": 1}})
    node.until(lambda: node.status("new") == "closed", "a new order is closed")


def main():
    archives = sorted(HERE.glob("*.tar.xz"))
    failed = [] if archives else ["no data-*.tar.xz here"]
    for archive in archives:
        folder = pathlib.Path(tempfile.mkdtemp())
        with open(folder / "log", "wb") as log:
            subprocess.run(["tar", "-xJf", str(archive), "-C", str(folder)], check=True)
            then.shortly_after(next(folder.rglob("answers.json")), folder)
            node = broker = address = None
            try:
                answers = json.loads(next(folder.rglob("answers.json")).read_text())
                if (folder / "backup").exists():
                    broker, address = restore(folder, log)
                node = Node(next(folder.glob("data*"), folder / "data"), log, address)
                use(node, answers, restored=bool(broker))
            except (AssertionError, KeyError, TypeError, IndexError) as error:
                failed.append(f"{archive.name}: {error!r} (log: {folder / 'log'})")
            finally:
                for process in (node and node.process, broker):
                    if process and process.poll() is None:
                        process.terminate()
                        process.wait()
        os.environ.pop("LD_PRELOAD")
        if not failed:
            shutil.rmtree(folder)
    print("; ".join(failed) or f"{len(archives)} data directories and backups of an earlier release: whole")
    return bool(failed)


if __name__ == "__main__":
    sys.exit(main())
