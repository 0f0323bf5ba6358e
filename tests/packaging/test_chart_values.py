"""What the Helm chart renders from its values, and which values it refuses. No cluster is needed."""

import json
import re
import shutil
import unittest
from typing import Any

from harness import PACKAGING, run, scratch
from kube import CHART, VALUES, parse_yaml

NEVER = 2**63 - 1


def rendered(template: str, *flags: str) -> list[Any]:
    only = f"--show-only=templates/{template}.yaml"
    return parse_yaml(run("helm", "template", "rookery", CHART, VALUES, only, *flags))


def values_file(text: str) -> str:
    path = scratch() / "values.yaml"
    path.write_text(text)
    return f"--values={path}"


class Values(unittest.TestCase):
    def test_refuses_incomplete_values(self):
        run("helm", "lint", "--strict", CHART, VALUES)
        run("helm", "template", CHART, VALUES, "--set=external.enabled=false")
        for value, error in [
            ("image.repository=", "set image.repository"),
            ("replicas=2", "voters must be"),
            ("external.domain=", "needs external.domain"),
            ("security.tlsSecretName=tls", "needs security.secretName"),
            (r"podLabels.app\.kubernetes\.io/name=kafka", "podLabels cannot change"),
            ("volumes[0].name=data", "uses the name data"),
            ("security.secretName=keys,monitoring.serviceMonitor=true", "needs monitoring.secretName"),
            ("external.sourceRanges=null", "without logins"),
            ("external.sourceRanges={10.0.0.0/8,0.0.0.0/0}", "without logins"),
            (r"settings.ssl\.keystore\.password=hunter2", "ROOKERY_SSL_KEYSTORE_PASSWORD through envFrom"),
            (r"settings.oauth\.proxy\.url=http://me:hunter2@proxy:1", "visible process argument"),
        ]:
            with self.assertRaisesRegex(AssertionError, error):
                run("helm", "template", CHART, VALUES, f"--set={value}")

    def test_admits_only_its_own_pods_to_the_peer_port(self):
        (policy,) = rendered("network-policy")
        peers, clients = policy["spec"]["ingress"]
        self.assertEqual(peers, {"from": [{"podSelector": policy["spec"]["podSelector"]}]})
        ranges = [range(port["port"], port.get("endPort", port["port"]) + 1) for port in clients["ports"]]
        self.assertEqual([port for port in range(1, 65536) if not any(port in each for each in ranges)], [9192])

    def test_leaves_the_volume_group_to_openshift(self) -> None:
        openshift = "--api-versions=security.openshift.io/v1"
        for flags, groups in [
            ([], ["10001"]),
            ([openshift], []),
            ([openshift, "--set-json=fsGroup=1000680000"], ["1000680000"]),
        ]:
            self.assertEqual(re.findall(r"fsGroup: (.*)", run("helm", "template", CHART, VALUES, *flags)), groups)

    def test_has_the_rules_of_the_manual(self):
        for value, file in ("alerts", "alerts.yml"), ("kafkaMetrics", "kafka-metrics.yml"):
            (rules,) = rendered("monitoring", f"--set=monitoring.{value}=true,monitoring.labels.release=ours")
            text = (PACKAGING / "../../docs" / file).read_text()
            (expected,) = parse_yaml(f"apiVersion: v1\nkind: File\nmetadata: {{name: file}}\n{text}")
            self.assertEqual(rules["spec"]["groups"], expected["groups"])
            self.assertEqual(rules["metadata"]["labels"]["release"], "ours")

    def test_allows_the_memory_that_the_manual_recommends(self) -> None:
        (size,) = re.findall(r"a container of (\d+) GiB", (PACKAGING / "../../docs/operate/memory.md").read_text())
        (nodes,) = rendered("statefulset")
        limits = nodes["spec"]["template"]["spec"]["containers"][0]["resources"]["limits"]
        self.assertEqual(limits["memory"], f"{size}Gi")

    def test_refuses_unknown_keys_and_what_helm_would_alter(self) -> None:
        for text, error in [
            ("replicaCount: 5", "'replicaCount' not allowed"),
            ("security: {enabled: true}", "'enabled' not allowed"),
            ("serviceAccount: {name: shared}", "'name' not allowed"),
            ("resources: {limit: {memory: 1Gi}}", "'limit' not allowed"),
            (f"settings: {{log.retention.ms: {NEVER}}}", "log.retention.ms.*maximum"),
            (f"settings: {{log.retention.ms: {2**53 + 1}}}", "log.retention.ms.*maximum"),
            (f"apply: {{topics: [{{name: t, config: {{retention.ms: {NEVER}}}}}]}}", "retention.ms.*maximum"),
            ("apply: {topics: [{name: t, config: {rookery.schema.validation.payload: off}}]}", "payload.*boolean"),
            ("settings: {log.cleanup.policy: [compact, delete]}", "log.cleanup.policy.*got array"),
            ("settings: {balancer.mode: off}", "balancer.mode.*boolean"),
            ("settings: {num: {partitions: 6}}", "num.*got object"),
            ("image: {tag: 1.10}", "tag.*got number"),
            ("storage: {size: 1000000000}", "size.*got number"),
            ("podLabels: {azure.workload.identity/use: true}", "use.*got boolean"),
        ]:
            with self.subTest(text), self.assertRaisesRegex(AssertionError, error):
                run("helm", "template", CHART, VALUES, values_file(text))

    def test_passes_numbers_unchanged(self) -> None:
        settings = {"a": str(NEVER), "b": 2**53 - 1, "c": 604800000, "d": -1, "e": 0.5}
        (nodes,) = rendered("statefulset", values_file(json.dumps({"settings": settings})))
        arguments = nodes["spec"]["template"]["spec"]["containers"][0]["args"]
        self.assertLessEqual({f"--set={name}={value}" for name, value in settings.items()}, set(arguments))

    def test_restarts_the_pods_for_another_cloud_identity(self) -> None:
        first, second = (rendered("statefulset", f"--set=serviceAccount.annotations.role={role}")[0] for role in "ab")
        self.assertNotEqual(first["spec"]["template"], second["spec"]["template"])

    def test_keeps_its_service_account_with_or_without_a_rack_lookup(self) -> None:
        for image in "", "curl":
            (nodes,) = rendered("statefulset", f"--set=rack.lookupImage={image}")
            (account,) = rendered("service-account", f"--set=rack.lookupImage={image}")
            self.assertEqual(nodes["spec"]["template"]["spec"]["serviceAccountName"], account["metadata"]["name"])

    def test_works_as_a_copy_an_archive_and_a_subchart(self) -> None:
        work = scratch()
        shutil.copytree(CHART, work / "copy", symlinks=True)
        run(PACKAGING / "chart-archive", "1.2.3-rc.1", work)
        archive = work / "rookery-1.2.3-rc.1.tgz"
        for chart in work / "copy", archive:
            self.assertIn("RookeryClusterDown", run("helm", "template", chart, VALUES, "--set=monitoring.alerts=true"))

        (work / "parent/charts").mkdir(parents=True)
        shutil.copy(archive, work / "parent/charts")
        dependency = {"name": "rookery", "version": "1.2.3-rc.1", "condition": "rookery.enabled"}
        parent = {"apiVersion": "v2", "name": "parent", "version": "1.0.0", "dependencies": [dependency]}
        (work / "parent/Chart.yaml").write_text(json.dumps(parent))
        values = "--set=global.team=a,rookery.enabled=true,rookery.image.repository=ours"
        self.assertIn("image: ours:1.2.3-rc.1", run("helm", "template", work / "parent", values))
