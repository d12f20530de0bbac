"""Searches the files that other users can read for passwords and their hashes."""

import contextlib
import hashlib
import json
import subprocess

from machine import tool


def readable_secrets(roots, passwords):
    """The files under `roots` that show one of the passwords, or a machine's secret, to others than their owner."""
    files, found, searched = [it for root in roots for it in [root, *root.rglob("*")] if it.is_file()], [], 0
    passwords = {*passwords, *(json.loads(it.read_text())["secret"] for it in files if it.name == "redoubt-machine")}
    needles = [form.encode() for it in passwords for form in (it, hashlib.sha256(it.encode()).hexdigest())]
    for file in files:
        # The servers are running, and replace files.
        with contextlib.suppress(FileNotFoundError):
            content = file.read_bytes()
            if file.suffix == ".lz4":
                content = subprocess.run([tool("lz4"), "-dc"], input=content, capture_output=True, check=True).stdout
            if any(needle in content for needle in needles):
                searched += 1
                is_closed = not file.parent.stat().st_mode & 0o077
                is_hidden = is_closed and file.parent.name in ("log", "passwords", "snapshots")
                found += [file] * bool(file.stat().st_mode & 0o044 and not is_hidden)
    assert searched, "no file has any of the passwords, so the search proves nothing"
    return found
