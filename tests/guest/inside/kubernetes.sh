#!/bin/bash
# Starts a Kubernetes of one node, without RBAC, and with a dozen local volumes.
set -eu
node=192.0.2.1 pods=10.244.0.0/24 home=/etc/kubernetes
mkdir -p $home /etc/cni/net.d
cd $home

modprobe --all br_netfilter overlay
sysctl --quiet --write net.ipv4.ip_forward=1
# The guest has no network card. kube-proxy needs an address that is not loopback, and a default route.
ip link add uplink up type bridge
ip address add $node/24 dev uplink
ip route add default dev uplink
echo "nameserver $node" >/etc/resolv.conf

openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -noenc -keyout key.pem -out cert.pem \
    -subj /CN=guest -addext subjectAltName=IP:$node 2>/dev/null
# The chart's rollout guard knows the controller manager by its name.
for login in admin:admin manager:system:kube-controller-manager; do
    token=${login%%:*}
    echo "$token,${login#*:},$token,system:masters" >>tokens
    cat >"$token.conf" <<END
{"apiVersion": "v1", "kind": "Config", "current-context": "guest",
 "contexts": [{"name": "guest", "context": {"cluster": "guest", "user": "guest"}}],
 "clusters": [{"name": "guest", "cluster": {"server": "https://$node:6443", "certificate-authority": "$home/cert.pem"}}],
 "users": [{"name": "guest", "user": {"token": "$token"}}]}
END
done
cat >/etc/containerd/config.toml <<END
version = 2
[plugins."io.containerd.grpc.v1.cri"]
disable_apparmor = true
sandbox_image = "localhost/pause:1"
cni = { bin_dir = "/usr/lib/cni" }
END
# Like most plugins, host-local gives a replaced pod a new address.
cat >/etc/cni/net.d/pods.conf <<END
{"cniVersion": "0.4.0", "name": "pods", "type": "bridge", "isDefaultGateway": true, "hairpinMode": true,
 "ipam": {"type": "host-local", "subnet": "$pods"}}
END
cat >kubelet.conf <<END
{"apiVersion": "kubelet.config.k8s.io/v1beta1", "kind": "KubeletConfiguration",
 "authentication": {"anonymous": {"enabled": true}, "webhook": {"enabled": false}}, "authorization": {"mode": "AlwaysAllow"},
 "tlsCertFile": "$home/cert.pem", "tlsPrivateKeyFile": "$home/key.pem",
 "clusterDNS": ["$node"], "clusterDomain": "cluster.local", "resolvConf": ""}
END
# An answer is kept for 30 s, as in the configuration that kubeadm installs.
cat >Corefile <<END
. {
    bind $node
    kubernetes cluster.local {
        kubeconfig $home/admin.conf guest
        ttl 30
    }
    cache 30
}
END

start() {
    # Fewer garbage collections shorten the emulation.
    systemd-run --quiet --unit="$1" --working-directory=$home --setenv=GOGC=400 \
        --property=StandardOutput=append:"/var/log/$1.log" "$@"
}
start etcd --data-dir=/run/etcd --heartbeat-interval=1000 --election-timeout=5000
start kube-apiserver --etcd-servers=http://127.0.0.1:2379 --advertise-address=$node --service-cluster-ip-range=10.96.0.0/24 \
    --tls-cert-file=cert.pem --tls-private-key-file=key.pem --token-auth-file=tokens --authorization-mode=AlwaysAllow \
    --service-account-issuer=guest --service-account-key-file=cert.pem --service-account-signing-key-file=key.pem \
    --kubelet-preferred-address-types=InternalIP --enable-priority-and-fairness=false --watch-cache=false
systemctl start containerd
ctr --namespace k8s.io images import /opt/images.tar
until kubectl get --raw /readyz >/dev/null 2>&1; do
    systemctl is-active --quiet kube-apiserver
    sleep 3
done

controllers=deployment,disruption,endpointslice,garbagecollector,nodelifecycle,persistentvolume-binder,pv-protection
start kube-controller-manager --kubeconfig=manager.conf --leader-elect=false --secure-port=0 \
    --controllers=$controllers,pvc-protection,replicaset,serviceaccount,statefulset
start kube-scheduler --kubeconfig=admin.conf --leader-elect=false --secure-port=0
start kubelet --kubeconfig=admin.conf --config=kubelet.conf --node-ip=$node --housekeeping-interval=60s
start kube-proxy --kubeconfig=admin.conf --cluster-cidr=$pods --conntrack-max-per-core=0
start coredns -conf Corefile

# Unlike hostPath volumes, these get the pod's fsGroup. A new file system has lost+found.
for number in {1..12}; do
    mkdir -p "/volumes/$number/lost+found"
    cat <<END
{"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": "volume-$number"},
 "spec": {"accessModes": ["ReadWriteOnce"], "capacity": {"storage": "8Gi"}, "local": {"path": "/volumes/$number"},
  "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [{"key": "kubernetes.io/os", "operator": "Exists"}]}]}}}}
END
done | kubectl create --validate=false --filename=- >/dev/null
kubectl wait node/guest --for=create --timeout=2m
kubectl wait node/guest --for=condition=Ready --timeout=5m
