"""What a test needs from the machine. A test that cannot get it is skipped, with the reason."""

import functools
import os
import shutil
import subprocess
from pathlib import Path

import pytest


def tool(name):
    """The path of an installed program. `cargo xtask test --rest` installs them all when it has the right to."""
    return shutil.which(name) or pytest.skip(f"needs {name}, which is not installed")


@functools.cache
def _works(*command):
    return subprocess.run(command, capture_output=True).returncode == 0


def require_root():
    """Root in an unprivileged container does not count: it can neither mount nor make network devices."""
    if os.geteuid() != 0 or not _works(tool("unshare"), "--net", "--mount", "true"):
        pytest.skip("needs root (mounts, network namespaces or other users)")


def unshare(*namespaces):
    """The command prefix that runs a program as root of new namespaces."""
    command = [tool("unshare"), *namespaces, *([] if os.geteuid() == 0 else ["--map-root-user"])]
    if not _works(*command, tool("ip"), "link"):
        pytest.skip("needs root or unprivileged user namespaces")
    return command


def preloaded(name, folder):
    """Builds libs/NAME.c in `folder`, for LD_PRELOAD."""
    if "libc.so" not in subprocess.run(["ldd", os.environ["REDOUBT_BIN"]], capture_output=True, text=True).stdout:
        pytest.skip("a static binary ignores LD_PRELOAD")
    library, source = folder / f"{name}.so", Path(__file__).parent / "libs" / f"{name}.c"
    subprocess.run([tool("cc"), "-shared", "-fPIC", "-o", library, source], check=True)
    return library
