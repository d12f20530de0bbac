#!/bin/sh
# Lays out the file system of the image: docker/root.sh BINARY FOLDER
# The binary, links to it by Redis's and Valkey's names, the user that the common image has, a data folder that he owns.
set -eu
binary=$1
root=$2
mkdir -p "$root/usr/local/bin" "$root/etc" "$root/data" "$root/tmp"
cp "$binary" "$root/usr/local/bin/redoubt"
chmod 755 "$root/usr/local/bin/redoubt"
for name in server sentinel cli benchmark check-aof check-rdb; do
    ln -sf redoubt "$root/usr/local/bin/redis-$name"
    ln -sf redoubt "$root/usr/local/bin/valkey-$name"
done
echo 'root:x:0:0:root:/:/sbin/nologin
redis:x:999:999:redis:/data:/sbin/nologin' >"$root/etc/passwd"
echo 'root:x:0:
redis:x:999:' >"$root/etc/group"
# For backups to S3.
mkdir -p "$root/etc/ssl/certs"
[ ! -f /etc/ssl/certs/ca-certificates.crt ] || cp /etc/ssl/certs/ca-certificates.crt "$root/etc/ssl/certs/"
chmod 1777 "$root/tmp"
# A new named volume takes its owner from here.
chown 999:999 "$root/data"
for image in redis valkey redis-sentinel valkey-sentinel; do
    # Group 0 is that of Bitnami's user 1001.
    install -d -o 999 -g 0 -m 775 "$root/bitnami/$image/data"
done
