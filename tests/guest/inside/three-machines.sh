#!/bin/sh
# Makes room for three machines. The package's unit is the first, at 10.0.0.1. Two copies of it get network namespaces.
set -eu
cat >/usr/local/bin/make-lan <<'END'
#!/bin/sh -e
ip link add lan address 02:00:00:00:00:01 up type bridge
ip address add 10.0.0.1/24 dev lan
for n in 2 3; do
    ip netns add machine$n
    ip link add to$n master lan up type veth peer eth0 netns machine$n
    ip -netns machine$n address add 10.0.0.$n/24 dev eth0
    ip -netns machine$n link set eth0 up
    ip -netns machine$n link set lo up
done
END
chmod +x /usr/local/bin/make-lan
cat >/etc/systemd/system/lan.service <<'END'
[Unit]
Before=network.target
Wants=network.target

[Service]
Type=oneshot
RemainAfterExit=yes
ExecStart=/usr/local/bin/make-lan

[Install]
WantedBy=multi-user.target
END
for n in 2 3; do
    sed -E -e "/^[A-Z]/s#redoubt([/-])node#&$n#" -e "s#^\[Service\]#&\nNetworkNamespacePath=/run/netns/machine$n#" \
        /lib/systemd/system/redoubt-node.service >/etc/systemd/system/redoubt-node$n.service
    cp -p /etc/redoubt/node.conf /etc/redoubt/node$n.conf
done
systemctl enable --now lan
