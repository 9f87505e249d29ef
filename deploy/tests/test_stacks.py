"""Runs the compose files, the Swarm stack and the Kubernetes manifests with the built image, without an engine."""

import dataclasses
import functools
import json
import shlex
import shutil
import tempfile
import unittest
from pathlib import Path

import yaml

from containers import Container, Network
from project import DEPLOY, Failed, bind_mounts, eventually, require, run, setup, ship_an_order

CLIENT = ["--token-file", "/run/secrets/client.key", "--tenant"]
VARIABLES = ["services=http://services:7070", "services_host=services:7070"]
NODES = ["gateway", "runner", "projection", "aggregate"]


def stage_of(image):
    if image.startswith("nats:"):
        return "nats"
    return "shop-services" if "services" in image.lower() else "shop" if "shop" in image else "cloudlysis"


def with_replicas(container, count):
    """The first container keeps the name. All have its host names."""
    aliases = [container.name, *container.aliases]
    others = [dataclasses.replace(container, name=f"{container.name}-r{nth}", aliases=aliases) for nth in range(1, count)]
    return {replica.name: replica for replica in [container, *others]}


def containers_of(file):
    """The services of a compose or stack file, without Prometheus and Grafana."""
    whole, containers = yaml.safe_load(file.read_text()), {}
    for name, service in whole["services"].items():
        if service.get("profiles") == ["observe"]:
            continue
        files = bind_mounts(service, file.parent)
        for kind in ["secrets", "configs"]:
            for entry in service.get(kind, []):
                source, target = (entry, entry) if isinstance(entry, str) else (entry["source"], entry["target"])
                files[str(Path("/run/secrets", target))] = file.parent / whole[kind][source]["file"]
        environment = service.get("environment", {}).copy()
        for path in service.get("env_file", []):
            environment |= dict(line.split("=", 1) for line in (file.parent / path).read_text().split())
        command = service.get("command", [])
        arguments = shlex.split(command) if isinstance(command, str) else command
        grace = int(service.get("stop_grace_period", "10s")[:-1])
        container = Container(name, stage_of(service["image"]), arguments, environment, files, [f"tasks.{name}"], grace)
        containers |= with_replicas(container, service.get("deploy", {}).get("replicas", 1))
    return containers


def pods_of(text, *folders_of_secret):
    objects, containers = [entry for entry in yaml.safe_load_all(text) if entry], {}
    by_key = {path.name: path for folder in folders_of_secret for path in folder.iterdir()}
    for entry in [entry for entry in objects if entry["kind"] in ["Deployment", "StatefulSet"]]:
        labels, pod = entry["spec"]["template"]["metadata"]["labels"], entry["spec"]["template"]["spec"]
        (container,) = pod["containers"]
        folders = {mount["name"]: mount["mountPath"] for mount in container["volumeMounts"]}
        items = [(volume["name"], item) for volume in pod["volumes"] for item in volume.get("secret", {}).get("items", [])]
        files = {f"{folders[volume]}/{item['path']}": by_key[item["key"]] for volume, item in items}
        services = [
            other for other in objects if other["kind"] == "Service" and other["spec"]["selector"].items() <= labels.items()
        ]
        # Only Services have host names.
        name, aliases = "pod-" + entry["metadata"]["name"], [service["metadata"]["name"] for service in services]
        first = Container(name, stage_of(container["image"]), container.get("args", []), {}, files, aliases)
        containers |= with_replicas(first, entry["spec"].get("replicas", 1))
    return containers


def with_keys_of_roles(cloudlysis):
    return lambda *words: cloudlysis(*words, "--token-file", f"/keys/{'stockkeeper' if 'stock' in words else 'clerk'}.key")


class Stacks(unittest.TestCase):
    def setUp(self):
        self.folder = Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.deploy = self.folder / "deploy"
        shutil.copytree(DEPLOY, self.deploy, ignore=shutil.ignore_patterns("secrets"))

    def separate_nodes(self, servers):
        run(self.deploy / "make-secrets", self.deploy / "secrets", servers)
        return containers_of(self.deploy / "compose.separate.yaml")

    def start(self, network):
        """Starts all containers at once, as Swarm does. Returns the command line of the container `tools`."""
        network.start(*[name for name in network.containers if name != "tools"])
        return functools.partial(network.cloudlysis, "tools")

    def assert_no_violations(self, network):
        for name in [name for name in network.starts if name.startswith("nats")]:
            self.assertEqual([line for line in network.log(name).splitlines() if "Violation" in line], [])

    def test_separate_nodes_ship_orders_and_are_restored_from_their_backup(self):
        with self.network(self.separate_nodes("nats:4222")) as network:
            tools = self.start(network)
            ship_an_order(tools, "o-1", *CLIENT, "acme")
            ship_an_order(tools, "o-1", *CLIENT, "globex")
            for name in NODES:
                network.cloudlysis(name, "health", "--ready", "--wait", "60")
                self.assertIn("Uid:\t65532\t", Path(f"/proc/{network.processes[name].pid}/status").read_text())
            with self.assertRaisesRegex(Failed, "Permission denied"):
                network.cloudlysis("runner", "man", "--to", "/app/pages")
            with self.assertRaisesRegex(Failed, "exit code 5"):
                network.cloudlysis("gateway", "query", "order_summary", "--tenant", "acme")

            # These use the other permissions of the NATS users.
            self.assertIn("order_shipped", tools("event", "ls", "--tenant", "acme"))
            tools("view", "rebuild", "order_summary")
            tools("audit", "effects")
            tools("tenant", "erase", "globex", "--reason", "a test", "--yes")
            self.assert_findings(tools, ["streams"])
            self.assert_no_violations(network)

            tools("backup", "--to=/backup/1", "--node=http://runner:8080", "--token-file=/run/secrets/admin-token")
            network.stop(*NODES)
            network.kill("nats")
            for name in ["nats", "runner", "projection", "aggregate"]:
                run("find", self.folder / name / "data", "-mindepth", "1", "-delete")
            network.start("nats")
            eventually(lambda: tools("restore", "--from=/backup/1", "--data=/data"))
            # In the compose file, the two containers share this volume.
            (self.folder / "tools/data/runner").rename(self.folder / "runner/data/runner")
            network.start("runner")
            network.cloudlysis("runner", "health", "--ready", "--wait", "60")
            network.start(*[name for name in NODES if name != "runner"])
            ship_an_order(tools, "o-2", *CLIENT, "acme")
            self.assertIn("completed", tools("saga", "why", "checkout", "o-1", "--tenant", "acme"))
            self.assert_no_violations(network)
            self.assert_revocation(tools)

    def tools_of_setup(self, node):
        setup(self.deploy / "secrets", "nats-1,nats-2,nats-3")
        variables = dict(line.split("=", 1) for line in (self.deploy / "secrets/operator.env").read_text().split())
        return Container("tools", "shop", [], {**variables, "CLOUDLYSIS_NODE": node}, {"/keys": self.deploy / "secrets/keys"})

    def ship_without_one_machine(self, containers, process):
        # The three NATS servers share the disk of this machine, and each reserves the space of the journal.
        for container in containers.values():
            container.environment["SERVE_JOURNAL_GIB"] = "1"

        with self.network(containers) as network:
            tools = self.start(network)
            variables = [f"--var={variable}" for variable in VARIABLES]
            eventually(lambda: tools("deploy", "/app", "--token-file=/keys/deployer.key", *variables))
            ship_an_order(with_keys_of_roles(tools), "o-1", "--tenant", "acme")
            eventually(lambda: require(tools("node", "ls").count(" ready") == 3, "a process is missing"))
            network.kill("nats-2", process)
            ship_an_order(with_keys_of_roles(tools), "o-1", "--tenant", "globex")

    def test_the_swarm_stack_ships_orders_without_one_machine(self):
        tools = self.tools_of_setup("http://cloudlysis-r1:8080")
        self.ship_without_one_machine({**containers_of(self.deploy / "stack.yaml"), "tools": tools}, "cloudlysis")

    def test_the_kubernetes_manifests_ship_orders_without_one_machine(self):
        tools = self.tools_of_setup("http://pod-shop-all-r1:8080")
        cluster = {name: server for name, server in containers_of(self.deploy / "stack.yaml").items() if name.startswith("nats")}
        pods = pods_of((DEPLOY / "kubernetes/shop.yaml").read_text(), self.deploy / "secrets/node")
        self.ship_without_one_machine({**cluster, **pods, "tools": tools}, "pod-shop-all")

    def test_the_separate_nodes_of_the_chart_ship_an_order(self):
        compose = self.separate_nodes("nats-1:4222,nats-2:4222,nats-3:4222")
        files = {f"/etc/nats/{name}": self.deploy / "nats" / name for name in ["cluster.conf", "users.conf"]}
        files |= {f"/etc/nats/{name}": self.deploy / "secrets" / name for name in ["nats-passwords.conf", "nats-route.conf"]}
        arguments = ["--config", "/etc/nats/cluster.conf"]
        cluster = {
            name: Container(name, "nats", arguments, {"SERVER_NAME": name}, files) for name in ["nats-1", "nats-2", "nats-3"]
        }
        values = ["--values", DEPLOY / "kubernetes/shop-values.yaml"]
        separate = "--set=all.replicas=0,runner.journal=stream,runner.replicas=2,runner.partitions=2"
        separate += ",app=,image.repository=cloudlysis-shop," + ",".join(f"vars.{variable}" for variable in VARIABLES)
        manifests = run("helm", "template", "shop", DEPLOY / "kubernetes/chart", *values, separate)
        pods = pods_of(manifests, self.deploy / "secrets", self.deploy / "secrets/grants")
        compose["tools"].environment["CLOUDLYSIS_NODE"] = "http://shop:8080"
        with self.network({**cluster, **pods, "tools": compose["tools"]}) as network:
            tools = self.start(network)
            ship_an_order(tools, "o-1", *CLIENT, "acme")
            self.assert_findings(tools, [], "nats-1,nats-2,nats-3")

    def network(self, containers):
        return Network(self.folder, containers.values())

    def assert_revocation(self, tools):
        def is_refused():
            try:
                tools("query", "order_summary", "o-1", *CLIENT, "acme")
            except Failed as error:
                return "exit code 5" in str(error)
            return False

        self.assertFalse(is_refused())
        # Like many editors, `sed` replaces the file.
        run("sed", "-i", "/: client,/d", self.deploy / "secrets/grants/grants.yaml")
        eventually(lambda: require(is_refused(), "the revoked key still works"))

    def assert_findings(self, tools, checks, servers="nats"):
        monitors = [f"--monitor=http://{server}:8222" for server in servers.split(",")]

        def compare():
            findings = json.loads(tools("doctor", "--json", *monitors))["findings"]
            # The disk is that of the machine which runs the tests.
            require([finding["check"] for finding in findings if finding["check"] != "disk"] == checks, findings)

        eventually(compare)
