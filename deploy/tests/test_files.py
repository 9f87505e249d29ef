"""Checks the files of deploy/ without running them. Each check must also fail on a planted mistake."""

import json
import re
import shutil
import tempfile
import tomllib
import unittest
from pathlib import Path

import yaml

from project import DEPLOY, ROOT, Failed, bind_mounts, require, run, setup

VARIABLES = {"APP_IMAGE": "shop", "SERVICES_IMAGE": "shop-services"}
# `docker stack deploy` accepts these keys, but does nothing with them.
IGNORED_BY_SWARM = {"build", "container_name", "depends_on", "devices", "links", "network_mode", "restart", "security_opt"}


def dockerfile(deploy):
    run("hadolint", deploy / "Dockerfile")


def scripts(deploy):
    files = [path for path in deploy.rglob("*") if path.is_file() and path.read_bytes().startswith(b"#!/bin/sh")]
    run("shellcheck", *files)


def compose(deploy):
    for name in ["compose.yaml", "compose.separate.yaml"]:
        run("docker-compose", "--file", deploy / name, "--profile", "*", "config", "--quiet")
        for service in yaml.safe_load((deploy / name).read_text())["services"].values():
            mounts = bind_mounts(service, deploy)
            for source in mounts.values():
                require(source.exists(), f"{source} does not exist")

            for file in re.findall(r"(?:--access|all --config) (\S+)", str(service.get("command"))):
                folder = mounts.get(str(Path(file).parent))
                require(folder and (folder / "grants.yaml").is_file(), "the folder of the grants file is not mounted")


def stack(deploy):
    run("docker", "stack", "config", "--compose-file", deploy / "stack.yaml", env=VARIABLES)
    whole = yaml.safe_load((deploy / "stack.yaml").read_text())
    require(whole["version"] == "3.8", "the Docker of Debian 13 refuses some later versions")
    for secret in whole["secrets"].values():
        require((deploy / secret["file"]).is_file(), f"{secret['file']} does not exist")

    for name, service in whole["services"].items():
        require(not IGNORED_BY_SWARM & service.keys(), f"{name} has a key that Swarm ignores")
        if "volumes" in service:
            require(service["deploy"]["update_config"]["order"] == "stop-first", f"{name}: two tasks would share a directory")


def pinned(deploy):
    text = "".join((deploy / name).read_text() for name in ["Dockerfile", "compose.yaml", "compose.separate.yaml", "stack.yaml"])
    for image in re.findall(r"(?:image:|FROM) ([a-z/]+:\S+)", text):
        require("@sha256:" in image, f"{image} has no digest")
    version = tomllib.loads((ROOT / "Cargo.toml").read_text())["workspace"]["package"]["version"]
    for name in ["Dockerfile", "kubernetes/chart/Chart.yaml", "kubernetes/chart/values.yaml"]:
        require(version in (deploy / name).read_text(), f"{name} lacks the version {version}")


def manifests(deploy):
    run("kubernetes-validate", "--strict", deploy / "kubernetes/shop.yaml")


def chart(deploy):
    folder = deploy / "kubernetes"
    template = ["helm", "template", "shop", folder / "chart"]
    run("helm", "lint", "--strict", folder / "chart")
    rendered = run(*template, "--values", folder / "shop-values.yaml")
    require(rendered == (folder / "shop.yaml").read_text(), "shop.yaml is outdated: see shop-values.yaml")
    options = "partitions=3,placement=bucket,projection.replicas=2,app=shop,"
    options += "effectSecrets=e,webhookSecrets=w,storageClass=s,nodeSelector.a=b,podMonitor=true"
    (folder / "large.yaml").write_text(run(*template, "--set", options))
    run("kubernetes-validate", "--strict", folder / "large.yaml")
    require("--app=shop" in (folder / "large.yaml").read_text(), "the nodes do not get `app`")


def chart_of_setup(deploy):
    """The chart with the values of `setup` has each Secret and each key that its objects name."""
    written = deploy / "setup/kubernetes"
    options = ["--values", written / "values.yaml", "--set=podMonitor=true"]
    rendered = run("helm", "template", "shop", deploy / "kubernetes/chart", *options)
    (written / "rendered.yaml").write_text(rendered)
    run("kubernetes-validate", "--strict", written / "rendered.yaml", written / "secrets.yaml")

    secrets = yaml.safe_load_all((written / "secrets.yaml").read_text())
    keys = {secret["metadata"]["name"]: secret.get("stringData", {}) for secret in secrets}
    objects = {entry["kind"]: entry["spec"] for entry in yaml.safe_load_all(rendered) if entry}
    pod = objects["StatefulSet"]["template"]["spec"]
    require(pod["containers"][0]["args"][:3] == ["serve", "all", "--app=shop"], "the pods do not wait for `deploy`")

    for secret in [volume["secret"] for volume in pod["volumes"]]:
        require(secret["secretName"] in keys, f"there is no Secret {secret['secretName']}")
        for item in secret.get("items", []):
            on_machines = deploy / "setup/node" / item["path"]
            require(on_machines.is_file(), f"`setup` writes no {item['path']}")
            require(keys[secret["secretName"]].get(item["key"]) == on_machines.read_text(), f"the Secret lacks {item['key']}")

    credentials = objects["PodMonitor"]["podMetricsEndpoints"][0]["authorization"]["credentials"]
    of_monitor = (deploy / "setup/keys/monitor.key").read_text().strip()
    require(keys[credentials["name"]].get(credentials["key"]) == of_monitor, "Prometheus lacks its key")


def alerts(deploy):
    run("promtool", "check", "rules", deploy / "alerts.yaml")
    run("promtool", "test", "rules", deploy / "alerts.test.yaml")
    boards = [json.loads(path.read_text()) for path in (deploy / "dashboards").iterdir()]
    panels = {f"/d/{board['uid']}?viewPanel={panel['id']}" for board in boards for panel in board["panels"]}
    for rule in yaml.safe_load((deploy / "alerts.yaml").read_text())["groups"][0]["rules"]:
        require(f'"{rule["alert"]}"' in (deploy / "alerts.test.yaml").read_text(), f"{rule['alert']} has no test")
        require(rule["annotations"]["dashboard"] in panels, f"{rule['alert']} links to no panel")


def dashboards(deploy):
    known = set(re.findall(r"cloudlysis_\w+", (ROOT / "docs/reference/metrics.md").read_text()))
    rules = []
    for path in (deploy / "dashboards").iterdir():
        for metric in re.findall(r"cloudlysis_\w+", path.read_text()):
            require(re.sub("_(bucket|sum)$", "", metric) in known, f"{path.name}: there is no metric {metric}")
        for panel in json.loads(path.read_text())["panels"]:
            rules += [{"record": "r", "expr": query["expr"].replace("$__rate_interval", "1m")} for query in panel["targets"]]
    (deploy / "queries.yaml").write_text(json.dumps({"groups": [{"name": "queries", "rules": rules}]}))
    run("promtool", "check", "rules", "--lint=none", deploy / "queries.yaml")


def provisioning(deploy):
    run("promtool", "check", "config", "--syntax-only", deploy / "observe/prometheus.yaml")
    services = yaml.safe_load((deploy / "compose.yaml").read_text())["services"]
    (source,) = yaml.safe_load((deploy / "observe/grafana-datasources.yaml").read_text())["datasources"]
    (provider,) = yaml.safe_load((deploy / "observe/grafana-dashboards.yaml").read_text())["providers"]
    require(f"./dashboards:{provider['options']['path']}:ro" in services["grafana"]["volumes"], "Grafana has no dashboards")
    for host in re.findall(r"(\w+):\d{4}", source["url"] + (deploy / "observe/prometheus.yaml").read_text()):
        require(host in services, f"there is no service {host}")


def nats(deploy):
    shutil.copytree(deploy / "secrets", deploy / "nats", dirs_exist_ok=True)
    for name in ["server.conf", "cluster.conf", "nats/nats-1.conf"]:
        run(run(ROOT / ".ci/nats-server").strip(), "-t", "-c", deploy / "nats" / name, env={"SERVER_NAME": "nats-1"})


# A check, and the mistakes that it must find: file, text, replacement.
CHECKS = {
    dockerfile: [("Dockerfile", "USER 65532:65532", "USER root")],
    scripts: [("build", '"$out/"', "$out/")],
    compose: [
        ("compose.yaml", "read_only:", "readonly:"),
        ("compose.yaml", "./alerts.yaml", "./alert.yaml"),
        ("compose.yaml", "node, target: /run/node,", "node/grants.yaml, target: /run/node/grants.yaml,"),
        ("compose.separate.yaml", "grants, target: /run/grants,", "grants/grants.yaml, target: /run/grants/grants.yaml,"),
    ],
    stack: [
        ("stack.yaml", "read_only: true", "mem_limit: 1g"),
        ("stack.yaml", "read_only: true", "restart: always"),
        ("stack.yaml", "node/grants.yaml", "grants.yaml"),
        ("stack.yaml", '"3.8"', '"3.13"'),
        ("stack.yaml", "order: stop-first, failure", "order: start-first, failure"),
    ],
    pinned: [("stack.yaml", "alpine@sha256:", "alpine-"), ("Dockerfile", 'version="0', 'version="9')],
    manifests: [("kubernetes/shop.yaml", "readinessProbe", "readynessProbe")],
    chart: [
        ("kubernetes/chart/templates/_node.tpl", "storageClassName", "storageClass"),
        ("kubernetes/chart/values.yaml", "partitions: 1", "partition: 1"),
        ("kubernetes/shop-values.yaml", "7070", "7071"),
        ("kubernetes/shop-values.yaml", "all: { replicas: 3 }", "runner: { replicas: 3 }"),
        ("kubernetes/shop-values.yaml", "extraObjects:", "aggregate: { settings: { consumer: { batch: 1 } } }\nextraObjects:"),
    ],
    chart_of_setup: [
        ("setup/kubernetes/values.yaml", "effectSecrets: cloudlysis-effects", "effectSecrets: other"),
        ("kubernetes/chart/templates/nodes.yaml", "key: prometheus.key", "key: monitor.key"),
        ("kubernetes/chart/templates/_node.tpl", '"admin-token")', '"token")'),
    ],
    alerts: [
        ("alerts.yaml", "halted == 1", "halted == 2"),
        ("alerts.yaml", "keys > 0", "keys >= 0"),
        ("alerts.yaml", "unless ignoring (stream)", "unless"),
    ],
    dashboards: [
        ("dashboards/node.json", "cloudlysis_turns_total", "cloudlysis_turn_total"),
        ("dashboards/overview.json", "sum by (status)", "sum by status"),
    ],
    provisioning: [
        ("observe/prometheus.yaml", "scrape_interval", "interval"),
        ("observe/grafana-datasources.yaml", "//prometheus", "//metrics"),
        ("observe/grafana-dashboards.yaml", "grafana/dashboards", "dashboards"),
    ],
    nats: [("nats/users.conf", "permissions", "permission_set"), ("nats/cluster.conf", "store_dir", "dir")],
}


class Files(unittest.TestCase):
    def copy(self):
        deploy = Path(self.enterContext(tempfile.TemporaryDirectory())) / "deploy"
        shutil.copytree(DEPLOY, deploy, ignore=shutil.ignore_patterns("secrets"))
        # One folder has the secrets of all examples.
        run(deploy / "make-secrets")
        setup(deploy / "setup", "nats-1,nats-2,nats-3")
        shutil.copytree(deploy / "setup", deploy / "secrets", dirs_exist_ok=True)
        return deploy

    def test_the_files_pass_all_checks(self):
        for check in CHECKS:
            with self.subTest(check.__name__):
                check(self.copy())

    def test_each_check_finds_its_planted_mistakes(self):
        for check, mistakes in CHECKS.items():
            for name, old, new in mistakes:
                with self.subTest(check.__name__, mistake=new):
                    deploy = self.copy()
                    text = (deploy / name).read_text()
                    self.assertIn(old, text)
                    (deploy / name).write_text(text.replace(old, new))
                    self.assertRaises(Failed, check, deploy)

    def test_the_release_workflow_is_valid(self):
        workflow = (ROOT / ".github/workflows/release.yaml").read_text()
        run("actionlint", "-", input=workflow)
        self.assertRaises(Failed, run, "actionlint", "-", input=workflow.replace("matrix.os", "matrix.system"))
