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
