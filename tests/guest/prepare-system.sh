#!/bin/sh
# Turns a new Debian system into the guests': prepare-system.sh ROOT
set -eu
root=$1
units=$root/etc/systemd/system
# The second disk is a tar archive with the agent and what the test installs.
cat >"$units/agent.service" <<'END'
[Unit]
DefaultDependencies=no
After=local-fs.target

[Service]
ExecStartPre=/bin/tar --extract --file /dev/vdb --directory /opt
ExecStart=/usr/bin/python3 /opt/inside/agent.py
Restart=always
# What a script leaves running outlives the agent.
KillMode=process
END
ln -sf ../agent.service "$units/multi-user.target.wants/"
# A test starts what it needs.
for unit in containerd nfs-server e2scrub_reap; do
    rm -f "$units/multi-user.target.wants/$unit.service"
done
rm -rf "$units/timers.target.wants"
echo guest >"$root/etc/hostname"
echo '127.0.0.1 localhost guest' >"$root/etc/hosts"
: >"$root/etc/resolv.conf"
