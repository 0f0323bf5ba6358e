"""Power off: PID:MOUNT ... loses what it has not synced, as soon as a line comes on standard input.

On each mounted ext4 file system something is written and not synced; then the process is killed, and the file system is shut down without writing out
its journal (EXT4_IOC_SHUTDOWN, NOLOGFLUSH). One line per disk is printed once it is off."""
import fcntl
import os
import signal
import struct
import sys

SHUTDOWN = 0x8004587D  # _IOR('X', 125, __u32)
NOLOGFLUSH = struct.pack("I", 2)

machines = []
for argument in sys.argv[1:]:
    pid, mount = argument.split(":", 1)
    unsynced = os.open(os.path.join(mount, "unsynced"), os.O_CREAT | os.O_WRONLY | os.O_TRUNC)
    machines.append((int(pid), mount, os.open(mount, os.O_RDONLY), unsynced))
if not sys.stdin.readline():
    sys.exit()
for _, _, _, unsynced in machines:
    os.write(unsynced, b"x" * 4096)
for pid, _, mount, _ in machines:
    # In this order: a sync that a shutdown interrupts may report success for what is lost, and no machine without power passes that on.
    os.kill(pid, signal.SIGKILL)
    fcntl.ioctl(mount, SHUTDOWN, NOLOGFLUSH)
for _, mount, _, _ in machines:
    print("off", mount, flush=True)
