"""The image alone, and three of it as the compose file configures them."""

import json
import ssl

from container import Container, host_client, image, security_files
from harness import PACKAGING, PackageTest, run, succeeds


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

    def test_has_the_public_certificate_authorities(self) -> None:
        trusted = ssl.create_default_context(cafile=image().root / "etc/ssl/certs/ca-certificates.crt")
        self.assertIn("ISRG Root X1", str(trusted.get_ca_certs()))


class Compose(PackageTest):
    def test_three_nodes_serve_the_host_and_containers(self):
        nodes = self.up(["compose.yaml"])
        self.produce(host_client(), replicas=3)
        run(*host_client(), "health", "--cluster")
        nodes["rookery-1"].stop()
        self.assert_consumes(nodes["rookery-2"].rookery)

    def test_secured_nodes_need_a_login(self):
        secrets = security_files("rookery-1", "rookery-2", "rookery-3")
        run("chown", "-R", "1234:1234", secrets)
        nodes = self.up(["compose.yaml", "compose.secure.yaml"], f"ROOKERY_SECRETS={secrets}", "ROOKERY_UID=1234")
        admin = f"--command-config={secrets}/client.properties"
        self.produce(host_client(), admin, replicas=3)
        run(*host_client(), "health", "--cluster", admin)
        self.assert_consumes(nodes["rookery-2"].rookery)
        self.assertFalse(succeeds(*host_client(), "topic", "list"))
        self.assert_needs_login("127.0.0.1", secrets / "ca.pem")

        # The health check outlives the password that it was given.
        run(*host_client(), "user", "set-password", "admin", "--generate", admin)
        self.until("the login fails", lambda: not succeeds(*nodes["rookery-1"].rookery, "cluster"))
        run(*nodes["rookery-1"].rookery, "health", "--in-sync")

    def up(self, files, *variables):
        flags = [f"--file={PACKAGING / file}" for file in files]
        services = json.loads(run("env", *variables, "docker-compose", *flags, "config", "--format=json"))["services"]
        nodes = {}
        for name, service in services.items():
            self.assertIn(service["image"], image().tags)
            volumes = {
                volume["target"]: volume["source"] if volume["type"] == "bind" else image().volume(volume["target"])
                for volume in service["volumes"]
            }
            command, user = service.get("command"), service.get("user")
            nodes[name] = Container(self, [name], volumes, service["environment"], command, user)
            for port in service["ports"]:
                self.assertEqual(port["host_ip"], "127.0.0.1")
                nodes[name].publish(int(port["published"]), port["target"])
        for name, node in nodes.items():
            node.wait_healthy(services[name]["healthcheck"]["test"])
        return nodes
