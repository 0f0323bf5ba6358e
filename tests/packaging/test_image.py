"""The image alone, and three of it as the compose file configures them."""

import json

from container import Container, host_client, image
from harness import PACKAGING, PackageTest, run


class Image(PackageTest):
    def test_serves_the_host_and_keeps_records_on_its_volume(self):
        config = image().config
        volumes = {path: image().volume(path) for path in config["Volumes"]}
        first = Container(self, [], volumes, {})
        first.wait_healthy(config["Healthcheck"]["Test"])
        self.produce(first.rookery)
        first.stop()

        second = Container(self, [], volumes, {})
        second.publish(9092, 9092)
        second.wait_healthy(config["Healthcheck"]["Test"])
        self.assert_consumes(host_client())

    def test_uses_its_volume_with_any_flags_and_any_user_in_group_0(self) -> None:
        config = image().config
        for user in (config["User"], "0:0", "1000680000:0"):
            with self.subTest(user=user):
                volume = image().volume("/var/lib/rookery")
                arguments = ["server", "--set", "num.partitions=3"]
                node = Container(self, [], {"/var/lib/rookery": volume}, {}, arguments, user)
                node.wait_healthy(config["Healthcheck"]["Test"])
                self.assertTrue((volume / "directory.json").exists())
                node.stop()

    def test_health_check_follows_the_listener_and_ignores_proxies(self) -> None:
        config = image().config
        volumes = {path: image().volume(path) for path in config["Volumes"]}
        environment = {"ROOKERY_HTTP_LISTENER": ":8080", "HTTPS_PROXY": "http://127.0.0.1:1"}
        Container(self, [], volumes, environment).wait_healthy(config["Healthcheck"]["Test"])


class Compose(PackageTest):
    def test_three_nodes_serve_the_host_and_containers(self):
        services = json.loads(run("docker-compose", "-f", PACKAGING / "compose.yaml", "config", "--format=json"))
        nodes = {}
        for name, service in services["services"].items():
            self.assertIn(service["image"], image().tags)
            volumes = {volume["target"]: image().volume(volume["target"]) for volume in service["volumes"]}
            nodes[name] = Container(self, [name], volumes, service["environment"])
            for port in service["ports"]:
                self.assertEqual(port["host_ip"], "127.0.0.1")
                nodes[name].publish(int(port["published"]), port["target"])
        for name, node in nodes.items():
            node.wait_healthy(services["services"][name]["healthcheck"]["test"])

        self.produce(host_client(), replicas=3)
        run(*host_client(), "health", "--cluster")
        nodes["rookery-1"].stop()
        self.assert_consumes(nodes["rookery-2"].rookery)
