"""Clients that ask one process directly, whether it is ready or not. It may refuse, but it must not respond wrongly."""

import collections
import json
import random
import urllib.parse

from cluster import PROCESSES
from load import spawn

# No response, too many requests, unavailable, timeout.
UNDECIDED = (0, 429, 503, 504)


class Readers:
    def __init__(self, cluster, load):
        self.cluster, self.load = cluster, load
        self.faults, self.counts = collections.defaultdict(list), collections.Counter()

    def start(self):
        for process in PROCESSES:
            spawn(self.run, process)

    def run(self, process):
        while not self.load.is_over.wait(0.5):
            self.load.is_allowed.wait()
            self.read_own_write(process)
            self.read_erased(process)

    def get(self, process, tenant, path):
        """A response that overlaps a restore says nothing."""
        restores = len(self.load.restores)
        response = self.cluster.ask(process, path, None, {"x-tenant-id": tenant})
        return response if self.load.is_allowed.is_set() and len(self.load.restores) == restores else (0, {})

    def read_own_write(self, process):
        if not (registration := self.load.last_registration):
            return
        (tenant, customer), tier, position = registration

        query = urllib.parse.urlencode({"at_least": position, "wait_ms": 500})
        status, response = self.get(process, tenant, f"/v1/query/customers/{customer}?{query}")
        if status in UNDECIDED or (tenant, customer) in self.load.erased:
            return

        self.counts["own writes read"] += 1
        if response.get("row", {}).get("tier") != tier:
            self.faults["own write not read"].append(f"{process} {tenant}/{customer}: {status} {response}")

    def read_erased(self, process):
        if not self.load.reported_erased:
            return
        tenant, customer = random.choice(self.load.reported_erased)

        paths = [f"/v1/query/customers/{customer}", f"/admin/aggregate/customer/{customer}"]
        for path in [*paths, f"/admin/events?aggregate=customer&id={customer}"]:
            status, response = self.get(process, tenant, path)
            self.counts["erased values requested"] += status not in UNDECIDED
            if "@example.org" in json.dumps(response):
                self.faults["erased value served"].append(f"{process} {tenant} {path}: {str(response)[:200]}")
