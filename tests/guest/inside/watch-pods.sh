#!/bin/sh
# Keeps asking every pod for the group's status.
while sleep 3; do
    for lease in /var/lib/cni/networks/pods/10.*; do
        timeout 3 redoubt group status "${lease##*/}" 2>&1
    done
done
