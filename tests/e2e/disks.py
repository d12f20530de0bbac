"""File systems of a test's own, which fill up, hang, or lose their power."""

import contextlib
import fcntl
import os
import struct
import subprocess

import pytest

# Stops a file system and writes neither data nor journal any more: how xfstests' `godown` has the power fail.
# Source: linux `include/uapi/linux/fs.h`.
FS_IOC_SHUTDOWN, NO_LOG_FLUSH = 0x8004587D, 2

# ext4 would write a file that is renamed over another one by itself, and hide a missing sync. A copy of an xfs has its UUID.
OPTIONS = {"ext4": "loop,noauto_da_alloc", "xfs": "loop,nouuid"}


class Disk:
    """Mounted at `dir`. The test is skipped where nothing can be mounted."""

    def __init__(self, folder, kind, megabytes):
        self.dir = folder
        folder.mkdir()
        if kind == "tmpfs":
            self.words = ["-t", "tmpfs", "-o", f"size={megabytes}m", "tmpfs"]
        else:
            image = folder.with_suffix(".0")
            with image.open("wb") as file:
                file.truncate(megabytes << 20)
            subprocess.run([f"mkfs.{kind}", "-q", image], check=True)
            self.words = ["-o", OPTIONS.get(kind, "loop"), image]
        mounted = subprocess.run(["mount", *self.words, folder], capture_output=True, text=True)
        if mounted.returncode != 0:
            pytest.skip(f"no {kind} to be had: {mounted.stderr}")
        self.is_frozen = False

    def mount_point(self):
        """If the disk were not mounted, a fault would hit the host's file system."""
        assert self.dir.is_mount()
        return self.dir

    def fill(self):
        """Takes all room that is left; returns the file that has it."""
        ballast = self.mount_point() / "ballast"
        with ballast.open("ab", buffering=0) as file, contextlib.suppress(OSError):
            while file.write(b"x" * 4096):
                pass
        return ballast

    def freeze(self, how=True):
        """All writes wait, or go on."""
        if how != self.is_frozen:
            subprocess.run(["fsfreeze", "--freeze" if how else "--unfreeze", self.mount_point()], check=True)
        self.is_frozen = how

    def make_read_only(self):
        subprocess.run(["mount", "-o", "remount,ro", self.dir], check=True)

    def cut_power(self):
        """What was not synced is lost. Every call on it fails from here on."""
        folder = os.open(self.mount_point(), os.O_RDONLY)
        try:
            fcntl.ioctl(folder, FS_IOC_SHUTDOWN, struct.pack("I", NO_LOG_FLUSH))
        finally:
            os.close(folder)

    def boot(self):
        """Mounts it anew, once nobody uses it."""
        subprocess.run(["umount", self.dir], check=True)
        image = self.words[-1]
        if subprocess.run(["losetup", "--associated", image], capture_output=True, check=True).stdout:
            # Another test has made a mount namespace meanwhile. The dead file system lives on there, and would be mounted again.
            self.words[-1] = image.with_suffix(f".{int(image.suffix[1:]) + 1}")
            subprocess.run(["cp", "--sparse=always", image, self.words[-1]], check=True)
            image.unlink()
        subprocess.run(["mount", *self.words, self.dir], check=True)

    def close(self):
        self.freeze(False)
        subprocess.run(["umount", "-l", self.dir], capture_output=True)
