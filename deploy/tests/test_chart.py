"""Installs and upgrades the Helm chart with a real API server and the real controllers of Kubernetes.

They run in a network namespace of their own, which needs root. There is no kubelet, so pods are created but never started.
"""

import itertools
import json
import os
import re
import subprocess
import tempfile
import unittest
from pathlib import Path
from typing import Any

from project import DEPLOY, Failed, eventually, require, run

CHART = DEPLOY / "kubernetes/chart"
CONTROLLERS = "deployment,replicaset,statefulset,serviceaccount,garbagecollector"
LABEL_LENGTH_MAX = 63
RELEASE_LENGTH_MAX = 53
OF_STATEFUL_SETS = "statefulset.kubernetes.io/pod-name"
# In the order of docs/operations/upgrade.md.
NODES = ["projection", "runner", "aggregate", "gateway"]


class Chart(unittest.TestCase):
    @classmethod
    def setUpClass(cls) -> None:
        folder = Path(cls.enterClassContext(tempfile.TemporaryDirectory()))
        namespace = f"cloudlysis-{os.getpid()}-kubernetes"
        run("ip", "netns", "add", namespace)
        cls.addClassCleanup(run, "ip", "netns", "delete", namespace)
        run("ip", "-n", namespace, "link", "set", "lo", "up")
        cls.inside = ["ip", "netns", "exec", namespace, "env", f"KUBECONFIG={folder}/config", f"HOME={folder}"]

        run("openssl", "genrsa", "-out", folder / "key")
        (folder / "tokens").write_text("test,admin,admin,system:masters\n")
        cls.kubectl("config", "set-cluster", "test", "--server=https://127.0.0.1:6443", "--insecure-skip-tls-verify")
        cls.kubectl("config", "set-credentials", "test", "--token=test")
        cls.kubectl("config", "set-context", "test", "--cluster=test", "--user=test")
        cls.kubectl("config", "use-context", "test")

        cls.start("etcd", f"--data-dir={folder}/etcd")
        cls.start(
            "kube-apiserver",
            "--etcd-servers=http://127.0.0.1:2379",
            "--advertise-address=127.0.0.1",
            "--endpoint-reconciler-type=none",
            f"--cert-dir={folder}",
            f"--token-auth-file={folder}/tokens",
            "--service-account-issuer=test",
            f"--service-account-key-file={folder}/key",
            f"--service-account-signing-key-file={folder}/key",
        )
        eventually(lambda: cls.kubectl("get", "--raw=/readyz"))

        options = [f"--kubeconfig={folder}/config", f"--controllers={CONTROLLERS}", "--leader-elect=false", "--secure-port=0"]
        cls.start("kube-controller-manager", *options)
        eventually(lambda: cls.kubectl("get", "serviceaccount", "default"))

    @classmethod
    def start(cls, *command: str) -> None:
        process = subprocess.Popen([*cls.inside, *command], stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
        cls.addClassCleanup(process.wait)
        cls.addClassCleanup(process.kill)

    @classmethod
    def kubectl(cls, *arguments: str) -> str:
        return run(*cls.inside, "kubectl", *arguments)

    def deploy(self, release: str, *options: str) -> None:
        run(*self.inside, "helm", "upgrade", "--install", release, CHART, *options)

    def objects(self, kinds: str, release: str) -> list[dict[str, Any]]:
        found = json.loads(self.kubectl("get", kinds, "--output=json"))["items"]
        return [entry for entry in found if entry["metadata"].get("annotations", {}).get("meta.helm.sh/release-name") == release]

    def names(self, kinds: str, release: str) -> set[str]:
        return {entry["metadata"]["name"] for entry in self.objects(kinds, release)}

    def containers(self, release: str) -> dict[str, dict[str, Any]]:
        """By kind of node."""
        pods = [workload["spec"]["template"]["spec"] for workload in self.objects("deployments,statefulsets", release)]
        return {container["name"]: container for pod in pods for container in pod["containers"]}

    def images(self, release: str) -> list[str]:
        containers = self.containers(release)
        return [containers[node]["image"] for node in NODES]

    def await_pods(self, release: str, count: int, *labels: str) -> None:
        selector = ",".join([f"app.kubernetes.io/instance={release}", *labels])

        def compare() -> None:
            pods = self.kubectl("get", "pods", f"--selector={selector}", "--output=name").split()
            require(len(pods) == count, pods)

        eventually(compare, seconds=60)

    def revision(self, stateful_set: str) -> str:
        """The label of the pods, once the controller has seen the last change."""
        found = json.loads(self.kubectl("get", "statefulset", stateful_set, "--output=json"))
        require(found["status"].get("observedGeneration") == found["metadata"]["generation"], found["status"])
        return found["status"]["updateRevision"]

    def test_the_longest_release_names_get_all_their_pods_and_addresses(self) -> None:
        # They differ only in the part that is cut off.
        for release in [end.rjust(RELEASE_LENGTH_MAX, "a") for end in "12"]:
            self.deploy(release, "--set=projection.replicas=2")
            self.await_pods(release, 7)

            hosts = re.findall(r"http://([\w-]+)", json.dumps(self.containers(release)))
            self.assertEqual(set(hosts), self.names("services", release) - {release})

    def test_all_roles_run_in_one_stateful_set_whose_pods_clients_reach(self) -> None:
        self.deploy("equal", "--set=all.replicas=3")
        self.await_pods("equal", 3)
        self.assertEqual(self.names("deployments,statefulsets", "equal"), {"equal-all"})

        selector = json.loads(self.kubectl("get", "service", "equal", "--output=json"))["spec"]["selector"]
        self.await_pods("equal", 3, *[f"{name}={value}" for name, value in selector.items()])

    def test_the_secret_chooses_the_installation_unless_the_values_do(self) -> None:
        for release, file, options, expected in [
            ("of-setup", "cloudlysis.toml", [], "all"),
            ("of-script", "runner.toml", [], "gateway"),
            ("chosen", "cloudlysis.toml", ["--set=all.replicas=0"], "gateway"),
        ]:
            self.kubectl("create", "secret", "generic", release, f"--from-literal={file}=")
            self.deploy(release, f"--set=secret={release}", *options)
            self.assertEqual({"all", "gateway"} & self.containers(release).keys(), {expected})

    def test_a_long_name_is_kept_if_it_works(self) -> None:
        release = "b" * 40
        projection = f"{release}-projection-0"

        # The name works only if the hash of the pod happens to be short.
        for tag in itertools.count():
            self.deploy(release, "--set=keepLongNames=true", f"--set=image.tag=v{tag}")
            if len(eventually(lambda: self.revision(projection))) <= LABEL_LENGTH_MAX:
                break
        eventually(lambda: self.kubectl("get", "pod", f"{projection}-0"))

        self.deploy(release, f"--set=image.tag=v{tag}")
        self.assertEqual(self.names("statefulsets", release), {projection, f"{release}-runner-0"})

    def test_an_upgrade_replaces_only_a_name_that_has_never_worked(self) -> None:
        release = "c" * 43
        self.deploy(release, "--set=keepLongNames=true")
        self.await_pods(release, 1, OF_STATEFUL_SETS)

        self.deploy(release, "--reset-values")
        self.await_pods(release, 2, OF_STATEFUL_SETS)
        self.assertIn(f"{release}-runner-0", self.names("statefulsets", release))

    def test_a_changed_volume_stops_an_upgrade_before_it_changes_anything(self) -> None:
        # Kubernetes stores this size in another unit.
        self.deploy("volumes", "--set=runner.storage=1.5Gi")
        self.deploy("volumes", "--set=runner.storage=1.5Gi")
        before = self.images("volumes")

        for setting, value in [("runner.storage", "40Gi"), ("projection.storage", "20G"), ("storageClass", "fast")]:
            with self.assertRaisesRegex(Failed, f"{setting}: the StatefulSet"):
                self.deploy("volumes", "--reuse-values", f"--set={setting}={value},image.tag=new")
            self.assertEqual(self.images("volumes"), before)

        # The steps of the README, without the change of the claim: that needs a driver for volumes.
        self.await_pods("volumes", 6)
        self.kubectl("delete", "statefulset", "volumes-runner-0", "--cascade=orphan")
        self.kubectl("get", "pod", "volumes-runner-0-0")
        self.deploy("volumes", "--set=runner.storage=40Gi")
        self.assertIn("volumes-runner-0", self.names("statefulsets", "volumes"))

    def test_nodes_are_upgraded_in_turn_and_later_upgrades_have_no_conflict(self) -> None:
        self.deploy("turns", "--set=image.repository=shop,image.tag=v1")

        for count, node in enumerate(NODES, 1):
            self.deploy("turns", "--reuse-values", f"--set={node}.image=shop:v2")
            self.assertEqual(self.images("turns"), ["shop:v2"] * count + ["shop:v1"] * (len(NODES) - count))

        for tag in ["v2", "v3"]:
            self.deploy("turns", f"--set=image.repository=shop,image.tag={tag}")
            self.assertEqual(self.images("turns"), [f"shop:{tag}"] * len(NODES))

    def test_one_forced_upgrade_ends_the_conflicts_after_kubectl_set_image(self) -> None:
        self.deploy("shared", "--set=image.repository=shop,image.tag=v1")
        self.kubectl("set", "image", "deployment/shared-gateway", "*=shop:v2")
        self.deploy("shared", "--set=image.repository=shop,image.tag=v2", "--force-conflicts")

        with self.assertRaisesRegex(Failed, "conflict"):
            self.deploy("shared", "--set=image.repository=shop,image.tag=v3")
        self.deploy("shared", "--set=image.repository=shop,image.tag=v3", "--force-conflicts")
        self.deploy("shared", "--set=image.repository=shop,image.tag=v4")
