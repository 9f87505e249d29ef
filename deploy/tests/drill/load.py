"""Clients, a payment service and a worker. They record all that they send and get, and repeat requests as the manual says."""

import collections
import hashlib
import hmac
import http.server
import itertools
import json
import random
import threading
import time

from cluster import PROCESSES, SWITCH

TENANTS = ["acme", "globex", "initech", "umbrella", "wayne", "stark"]


def spawn(target, *arguments):
    thread = threading.Thread(target=target, args=arguments, daemon=True)
    thread.start()
    return thread


class Service(http.server.ThreadingHTTPServer):
    request_queue_size = 1_024

    def handle_error(self, *_):
        """Killed processes break their connections."""


class Handler(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_POST(self):
        body = json.loads(self.rfile.read(int(self.headers["content-length"])))
        status = self.server.serve(self.path, self.headers, body)
        self.wfile.write(b"HTTP/1.1 %d \r\ncontent-type: application/json\r\ncontent-length: 2\r\n\r\n{}" % status)

    def log_message(self, *_):
        """The load records the calls."""


class Load:
    def __init__(self, cluster, seed, rate):
        self.cluster, self.seed, self.rate = cluster, seed, rate
        self.is_ready = dict.fromkeys(PROCESSES, True)
        self.orders, self.customers = {}, {}  # by (tenant, id)
        self.calls = collections.defaultdict(list)  # (effect, tenant, order) -> idempotency keys
        self.results = collections.defaultdict(set)  # (tenant, order) -> results of its job that were accepted
        self.waits, self.surprises, self.lost_leases = [], [], 0
        self.batches, self.erased, self.restores = {}, set(), []
        self.reported_erased = []  # the customers whose erasures have ended
        self.last_registration = None  # (tenant, id), tier, position
        self.accepted, self.called_at = [], []  # the responses to commands; the times of calls
        self.threads, self.turn = [], itertools.count()
        self.is_over, self.is_allowed = threading.Event(), threading.Event()
        self.is_allowed.set()

        service = Service((SWITCH, 7070), Handler)
        service.serve = self.serve
        spawn(service.serve_forever)

    def start(self):
        for name in PROCESSES:
            spawn(self.watch, name)
        self.arrivals = spawn(self.arrive)
        for number in range(2):
            spawn(self.work, f"worker-{number}")

    def watch(self, name):
        while True:
            self.is_ready[name] = self.cluster.ask(name, "/ready", seconds=2)[0] == 200
            time.sleep(1)

    def ready_processes(self):
        """All of them if none is ready."""
        return [name for name in PROCESSES if self.is_ready[name]] or PROCESSES

    def ask(self, *request):
        """Like a load balancer, it uses the ready processes in turn."""
        names = self.ready_processes()
        return self.cluster.ask(names[next(self.turn) % len(names)], *request)

    def end(self):
        self.is_over.set()
        self.arrivals.join()

    def tenants(self):
        return sorted({tenant for tenant, _ in list(self.customers)})

    def is_idle(self):
        return not any(thread.is_alive() for thread in list(self.threads))

    def send(self, kind, path, tenant, body, key=None, headers=None, again=()):
        """Repeats a request until it is decided."""
        headers = {"x-tenant-id": tenant, **({"idempotency-key": key} if key else {}), **(headers or {})}
        began = time.time()
        while True:
            self.is_allowed.wait()
            status, response = self.ask(path, body, headers)
            is_early = response.get("code") in again and time.time() < began + 90
            if status not in (0, 429, 503, 504) and not is_early:
                self.waits.append((kind, began, time.time()))
                return status, response
            time.sleep(0.4)

    def expect(self, what, response, *codes):
        if response[0] not in (200, 202) and response[1].get("code") not in codes:
            self.surprises.append((time.time(), f"{what}: {response[0]} {response[1].get('code')} {response[1].get('detail')}"))
        return response[0] in (200, 202)

    def command(self, tenant, kind, id, name, payload, key, *codes):
        """Returns the response if the command is accepted."""
        began = time.time()
        response = self.send("command", f"/v1/commands/{kind}/{id}", tenant, {"command": name, "payload": payload}, key)
        if not self.expect(f"{name} {tenant}/{id}", response, *codes):
            return None
        self.accepted.append({**response[1], "tenant": tenant, "aggregate": kind, "id": id, "began": began})
        return response[1]

    def arrive(self):
        for number in itertools.count():
            if self.is_over.wait(1 / self.rate):
                return
            if self.is_allowed.is_set():
                self.threads.append(spawn(self.buy, number))

    def buy(self, number):
        chance = random.Random(f"{self.seed}/{number}")
        # The last two tenants send their first commands in the middle of the drill.
        tenant, customer, id = TENANTS[number % min(len(TENANTS), 4 + number // 100)], f"c-{number}", f"o-{number}"
        kind = chance.choices(["approved", "silent", "declined"], [8, 1, 1])[0]
        order = self.orders[tenant, id] = {"kind": kind, "customer": customer, "tier": number + 1, "began": time.time()}

        # Two customers want one address at the same time, and the previous one of the tenant changes to it.
        email = f"{number}@example.org"
        rival = next((id for owner, id in reversed(list(self.customers)) if owner == tenant), None)
        if chance.random() < 0.4 and rival:
            self.threads.append(
                spawn(
                    self.command,
                    tenant,
                    "customer",
                    rival,
                    "change",
                    {"email": email},
                    f"take-{number}",
                    "email_taken",
                    "claim_expired",
                    "aggregate_erased",
                )
            )
        for attempt in range(4):
            payload = {"email": "x" * attempt + email, "tier": order["tier"]}
            if accepted := self.command(
                tenant, "customer", customer, "register", payload, f"register-{attempt}", "email_taken", "claim_expired"
            ):
                self.customers[tenant, customer] = time.time()
                self.last_registration = (tenant, customer), order["tier"], accepted["position"]
                break
        order["sent"] = time.time()
        if self.command(tenant, "order", id, "place", {"customer": customer}, "place"):
            order["placed"] = time.time()
        if kind == "approved":
            time.sleep(chance.uniform(0.2, 4))
            response = self.send("signal", f"/v1/signal/fulfil/{id}/approve", tenant, {}, "approve", again=["instance_not_found"])
            if self.expect(f"approve {tenant}/{id}", response, "already_finished", "signal_without_effect"):
                order["approved"] = time.time()
                order["is_unchecked"] = response[1].get("unchecked", False)

    def serve(self, path, headers, body):
        who = body["tenant"], body["order"]
        self.calls[(path[1:], *who)].append(headers.get("idempotency-key"))
        self.called_at.append(time.time())
        if path == "/charge" and self.orders[who]["kind"] == "declined":
            return 402
        if path == "/charge":
            self.threads.append(spawn(self.call_back, *who))
        time.sleep(0.3)  # So that calls are in flight at each failure.
        return 200

    def call_back(self, tenant, order):
        time.sleep(random.uniform(0, 0.8))
        body = json.dumps({"id": f"paid-{tenant}-{order}", "tenant": tenant, "order": order}).encode()
        headers = {
            "x-signature": hmac.new(b"the key of the bank in the drill", body, hashlib.sha256).hexdigest(),
            "content-type": "application/json",
        }
        if self.expect(f"webhook {tenant}/{order}", self.send("webhook", "/v1/hooks/bank", tenant, body, headers=headers)):
            self.orders[tenant, order]["paid"] = time.time()

    def work(self, name):
        while True:
            self.is_allowed.wait()
            status, job = self.ask("/v1/jobs/render/take", {"wait_ms": 5000, "worker": name})
            if status == 200:
                self.threads.append(spawn(self.render, job))
            elif status != 204:
                time.sleep(0.4)

    def render(self, job):
        tenant, order, lease = job["tenant_id"], job["payload"]["order"], {"id": job["id"], "lease": job["lease"]}
        self.calls["render", tenant, order].append(job["idempotency_key"])
        pdf = f"{order}.{next(self.turn)}"
        for verb, body in [("heartbeat", {"progress": 1}), ("complete", {"result": {"pdf": pdf}})]:
            time.sleep(0.7)
            response = self.send("job", f"/v1/jobs/render/{verb}", tenant, {**lease, **body})
            if not self.expect(f"{verb} {tenant}/{order}", response, "lease_lost"):
                self.lost_leases += 1
                return
        self.results[tenant, order].add(pdf)
