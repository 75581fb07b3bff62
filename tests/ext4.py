#!/usr/bin/env python3
"""Cuts the power of three members on real ext4, and freezes the leader's disk.

    tests/ext4.py PROGRAM [--cuts 20] [--seed 1] [--encrypted]

PROGRAM is `stored-node` of this package. Each member has a loop device of its own, so this needs
root. The status is 0 if nothing was lost, 1 on a violation, and 77 if the run is skipped.
"""

import argparse
import fcntl
import os
import random
import select
import shutil
import struct
import subprocess
import sys
import tempfile
import threading
import time
from pathlib import Path

EXT4_IOC_SHUTDOWN = 0x8004587D
EXT4_GOING_FLAGS_NOLOGFLUSH = 2
SKIPPED = 77


class Member:
    """A node with a file system of its own."""

    def __init__(self, root: Path, name: str, program: str) -> None:
        self.image, self.mount_point = root / f"{name}.img", root / name
        self.command = [program, "list", "3", "--network", root.name, "--mdns=false"]
        self.command += ["--bind", "127.0.0.1:0", "--storage", "disk"]
        self.command += ["--data-dir", str(self.mount_point / "service" / "data")]
        self.process: subprocess.Popen[bytes] | None = None
        self.mount_point.mkdir()
        run("mkfs.ext4", "-q", self.image, "256M")

    def start(self) -> None:
        run("mount", "-o", "loop", self.image, self.mount_point)
        self.process = subprocess.Popen(self.command, stdin=subprocess.PIPE, stdout=subprocess.PIPE)

    def request(self, line: str) -> str:
        """Returns the response, which is empty if the node has ended or takes over 30 s."""
        process = self.process
        assert process and process.stdin and process.stdout
        try:
            os.write(process.stdin.fileno(), f"{line}\n".encode())
        except BrokenPipeError:
            return ""
        is_ready = select.select([process.stdout], [], [], 30)[0]
        return process.stdout.readline().decode().strip() if is_ready else ""

    def cut_power(self) -> None:
        """Drops all that the file system has not written to its device."""
        directory = os.open(self.mount_point, os.O_RDONLY)
        fcntl.ioctl(directory, EXT4_IOC_SHUTDOWN, struct.pack("I", EXT4_GOING_FLAGS_NOLOGFLUSH))
        os.close(directory)

    def stop(self) -> None:
        if self.process:
            self.process.kill()
            self.process.wait()
        if os.path.ismount(self.mount_point):
            run("umount", self.mount_point)


class Writer:
    """Appends distinct numbers through one member, and keeps those that were acknowledged."""

    def __init__(self, member: Member, first: int) -> None:
        self.acknowledged: list[tuple[int, float]] = []
        self.is_stopping = False
        self.thread = threading.Thread(target=self.run, args=(member, first), daemon=True)
        self.thread.start()

    def run(self, member: Member, number: int) -> None:
        while not self.is_stopping and (response := member.request(f"push {number}")):
            if response == "pushed":
                self.acknowledged.append((number, time.monotonic()))
            else:
                time.sleep(0.01)
            number += 1

    def stop(self) -> set[int]:
        self.is_stopping = True
        self.thread.join()
        return {number for number, _ in self.acknowledged}


def run(*command: str | Path) -> None:
    subprocess.run(command, check=True, stdout=subprocess.DEVNULL)


def require(condition: object, violation: str) -> None:
    if not condition:
        sys.exit(f"verdict: FAIL: {violation}")


def check(members: list[Member], acknowledged: set[int]) -> None:
    """Waits until all members are online and equal, and checks that they hold each number once."""
    deadline = time.monotonic() + 30
    while len(lists := {member.request("items") for member in members}) > 1 or "" in lists:
        require(time.monotonic() < deadline, "the members are offline or differ")
    numbers = [int(item) for item in lists.pop().split()[1:]]
    require(len(numbers) == len(set(numbers)), "a write was applied twice")
    require(acknowledged <= set(numbers), f"lost: {sorted(acknowledged - set(numbers))[:10]}")
    for member in members:
        require(not list(member.mount_point.glob("**/*.damaged")), "a power cut counts as damage")


def freeze_leader(members: list[Member], first: int) -> set[int]:
    roles = [member.request("role") for member in members]
    leader, follower = members[roles.index("leader")], members[roles.index("follower")]
    others = [member for member in members if member is not leader]
    run("fsfreeze", "--freeze", leader.mount_point)
    try:
        frozen_at, writer = time.monotonic(), Writer(follower, first)
        time.sleep(10)
        numbers = writer.stop()
        require(any(it.request("role") == "leader" for it in others), "the leader is not replaced")
    finally:
        run("fsfreeze", "--unfreeze", leader.mount_point)
    times = [frozen_at] + [at for _, at in writer.acknowledged]
    pause, end = max((later - earlier, later) for earlier, later in zip(times, times[1:]))
    print(f"frozen leader: longest pause of writes {pause:.1f} s, until {end - frozen_at:.1f} s")
    return numbers


def campaign(members: list[Member], cuts: int, rng: random.Random) -> None:
    acknowledged: set[int] = set()
    for member in members:
        member.start()
    for cut in range(cuts):
        check(members, acknowledged)
        writers = [Writer(it, (3 * cut + at + 1) * 10**6) for at, it in enumerate(members)]
        time.sleep(rng.uniform(0.1, 1.0))
        victims = rng.sample(members, rng.choice([1, 2, 3, 3]))
        for victim in victims:
            victim.cut_power()
        for victim in victims:
            victim.stop()
        for writer in writers:
            acknowledged |= writer.stop()
        for victim in victims:
            victim.start()
    check(members, acknowledged)
    acknowledged |= freeze_leader(members, 0)
    check(members, acknowledged)
    print(f"verdict: PASS: {cuts} power cuts, {len(acknowledged)} acknowledged writes, none lost")


def main() -> int:
    parser = argparse.ArgumentParser(usage=__doc__)
    parser.add_argument("program")
    parser.add_argument("--cuts", type=int, default=20)
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--encrypted", action="store_true")
    args = parser.parse_args()
    has_tools = shutil.which("mkfs.ext4") and shutil.which("fsfreeze")
    if os.geteuid() != 0 or not has_tools or not os.path.exists("/dev/loop-control"):
        print("skipped: this needs root, loop devices, mkfs.ext4 and fsfreeze")
        return SKIPPED
    with tempfile.TemporaryDirectory(prefix="mosaik-ext4-") as root:
        members = [Member(Path(root), name, args.program) for name in "abc"]
        if args.encrypted:
            key = Path(root) / "storage.key"
            key.write_text(os.urandom(32).hex())
            for member in members:
                member.command += ["--storage-key-file", str(key)]
        try:
            campaign(members, args.cuts, random.Random(args.seed))
        finally:
            for member in members:
                member.stop()
    return 0


if __name__ == "__main__":
    sys.exit(main())
