"""Gives each test a guest. The directory of a failed test keeps the disk, the console's output and every script."""

import re
import shutil

import pytest

from emulator import HOME, Guest


@pytest.fixture
def directory(request):
    path = HOME / "runs" / re.sub(r"\W+", "-", request.node.name).strip("-")
    shutil.rmtree(path, ignore_errors=True)
    path.mkdir(parents=True)
    failures = request.session.testsfailed
    yield path
    if request.session.testsfailed == failures:
        shutil.rmtree(path)


@pytest.fixture
def boot(request, directory):
    """Boots the guest with further files in /opt, and installs the Debian package."""
    guests, failures = [], request.session.testsfailed

    def boot(files=None):
        guests.append(Guest(directory, files))
        guests[0].boot().run("dpkg --install /opt/redoubt.deb")
        return guests[0]

    yield boot
    for guest in guests:
        try:
            if request.session.testsfailed > failures and guest.process.poll() is None:
                guest.attempt("journalctl --lines=300; tail -n 60 /var/log/{kube*,etcd,coredns,pods/*/*/*}.log")
        finally:
            guest.cut_power()
