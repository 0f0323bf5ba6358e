"""The tarball and the .deb, on an emulated Nehalem: x86-64-v2 without AVX or PCLMULQDQ."""

import contextlib
import os
import shutil
from pathlib import Path

from harness import DIST, TIMEOUT_SECONDS, PackageTest, artefact, run, scratch, succeeds


class Tarball(PackageTest):
    def setUp(self):
        super().setUp()
        self.prefix = scratch()
        run("tar", "-xf", artefact("*.tar.gz"), "--strip-components=1", "-C", self.prefix)

    def test_has_a_stripped_binary_manuals_and_notices(self):
        run("env", "--chdir", DIST, "sha256sum", "--check", "SHA256SUMS")
        self.assertNotRegex(run("readelf", "-SW", self.prefix / "bin/rookery"), r"\.symtab|\.debug_(info|line|str)")
        self.assertIn("partitions", run("man", "-M", self.prefix / "share/man", "rookery-topic-create"))
        completions = self.prefix / "share/bash-completion/completions/rookery"
        run("bash", "-c", f"source {completions} && complete -p rookery")
        notices = (self.prefix / "share/doc/rookery/THIRD-PARTY-NOTICES").read_text()
        for part in "RocksDB", "The LevelDB Authors", "Yann Collet", "Zstandard", "Mozilla Public License", "tokio":
            self.assertTrue(part in notices, part)

    def test_runs_on_any_x86_64_v2_processor(self):
        rookery = ["qemu-x86_64", "-cpu", "Nehalem", self.prefix / "bin/rookery"]
        with self.node(rookery):
            self.produce(rookery)
        with self.node(rookery):
            self.assert_consumes(rookery)

    @contextlib.contextmanager
    def node(self, rookery):
        process = self.spawn(*rookery, "server", "--data-dir", self.prefix / "data")
        self.until("the node is ready", lambda: succeeds(*rookery, "health"))
        yield
        process.terminate()
        self.assertEqual(process.wait(TIMEOUT_SECONDS), 0)


class Deb(PackageTest):
    def test_passes_lintian(self):
        run("lintian", "--fail-on=error,warning", artefact("*.deb"))

    def test_installs_upgrades_and_purges_under_systemd(self):
        root, disk = scratch() / "root", scratch() / "disk"
        run("cp", "-a", os.environ["DEBIAN_ROOT"], root)
        shutil.copy(artefact("*.deb"), root / "rookery.deb")
        shutil.copy(artefact("*.tar.gz"), root / "rookery.tar.gz")
        shutil.copy(Path(__file__).with_name("deb-lifecycle"), root)
        run("mkfs.ext4", "-q", "-d", root, disk, "4G")
        console = run(
            *("qemu-system-x86_64", "-cpu", "Nehalem", "-m", "2G"),
            *("-nic", "none", "-nographic", "-no-reboot"),
            *("-kernel", root / "vmlinuz", "-initrd", root / "initrd.img"),
            *("-drive", f"file={disk},format=raw,if=virtio,cache=unsafe"),
            "-append",
            "root=/dev/vda rw console=ttyS0 quiet panic=-1 systemd.run=/deb-lifecycle",
            timeout=900,
        )
        self.assertTrue("lifecycle passed" in console, console)
