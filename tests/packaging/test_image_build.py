"""The images for several architectures. Debian's BusyBox stands in for each architecture's binary."""

import json
import shutil
import subprocess
from pathlib import Path

from harness import PACKAGING, PackageTest, run, scratch

BUILD = PACKAGING / "image/build"
EMULATORS = {"amd64": "qemu-x86_64", "arm64": "qemu-aarch64"}


def staged(architecture, program="busybox/usr/bin/busybox"):
    prefix, debian = scratch(), Path(run(PACKAGING / "image/debian", architecture).strip())
    run("install", "-D", debian / program, prefix / "bin/rookery")
    for name in ("LICENSE", "THIRD-PARTY-NOTICES"):
        run("install", "-D", "/dev/null", prefix / "share/doc/rookery" / name)
    return prefix


class Architectures(PackageTest):
    def test_each_variant_has_an_archive_for_each_and_a_manifest_list(self):
        dist, native = scratch(), run("dpkg", "--print-architecture").strip()
        run(BUILD, "1.2.3", dist, *map(staged, EMULATORS), timeout=600)
        for suffix in ("", "-kafka"):
            name = f"rookery-1.2.3{suffix}"
            run("tar", "-C", dist, "-xf", dist / f"{name}-multiarch.tar")
            copy = f"dir:{scratch()}"
            run("skopeo", "copy", "--all", f"dir:{dist / name}", copy)
            for architecture, emulator in EMULATORS.items():
                archive = dist / f"{name}-image{'' if architecture == native else f'-{architecture}'}.tar"
                tags = json.loads(run("tar", "-xOf", archive, "manifest.json"))[0]["RepoTags"]
                self.assertEqual(tags, [f"localhost/rookery:1.2.3{suffix}"])
                skopeo = ["skopeo", f"--override-arch={architecture}"]
                config = json.loads(run(*skopeo, "inspect", "--config", "--raw", copy))
                single = run(*skopeo, "inspect", "--config", "--raw", f"docker-archive:{archive}")
                self.assertEqual(config, json.loads(single))
                self.assertEqual(config["architecture"], architecture)
                self.assertEqual("Healthcheck" in config["config"], not suffix)

                work = scratch()
                run(*skopeo, "copy", copy, f"oci:{work}/oci:image")
                run("umoci", "raw", "unpack", "--image", f"{work}/oci:image", work / "root")
                self.check_files(work / "root", architecture, emulator, has_shell=bool(suffix))

    def check_files(self, root, architecture, emulator, has_shell):
        self.assertEqual((root / "tmp").stat().st_mode & 0o7777, 0o1777)
        self.assertIn(f"Architecture: {architecture}\n", (root / "var/lib/dpkg/status.d/libc6").read_text())
        for package in (root / "var/lib/dpkg/status.d").iterdir():
            self.assertTrue((root / "usr/share/doc" / package.name / "copyright").exists())
        self.assertEqual((root / "bin/sh").exists(), has_shell)
        # Only the image's own libraries may be found.
        (libraries,) = root.glob("usr/lib/*-linux-gnu")
        emulate = [emulator, "-L", root, "-E", f"LD_LIBRARY_PATH={libraries}"]
        self.assertEqual(run(*emulate, "-0", "echo", root / "bin/rookery", "runs"), "runs\n")
        if has_shell:
            machine = emulator.removeprefix("qemu-")
            self.assertEqual(run(*emulate, root / "bin/sh", "-c", "echo $HOSTTYPE"), f"{machine}\n")
            run(*emulate, root / "bin/nc", "-h")

    def test_refuses_a_binary_that_the_image_could_not_run(self):
        def edited(old, new):
            prefix = staged("amd64")
            binary = prefix / "bin/rookery"
            binary.write_bytes(binary.read_bytes().replace(old, new))
            return prefix

        script = staged("amd64")
        shutil.copy(BUILD, script / "bin/rookery")
        for prefixes, error in [
            ([script], "is not a Linux program for x86-64 or arm64"),
            ([staged("arm64"), staged("arm64")], "are both for arm64"),
            ([edited(b"libresolv.so.2", b"librocksdb.so\0")], "needs librocksdb.so, which the image does not have"),
            ([edited(b"GLIBC_2.34", b"GLIBC_2.99")], "needs GLIBC_2.99, which is newer than the image's libc.so.6"),
        ]:
            with self.subTest(error):
                dist = scratch()
                done = subprocess.run([BUILD, "1", dist, *prefixes], capture_output=True, text=True, check=False)
                self.assertIn(error, done.stderr)
                self.assertEqual((done.returncode, list(dist.iterdir())), (1, []))
