#!/usr/bin/env bash
# A Kubernetes cluster of one machine, for tests/matrix/kubernetes. It ends when one of its programs does.
#
#     cluster.sh FOLDER IMAGE_ARCHIVE...
#
# Run it as the first process of new PID, mount, network, UTS and IPC namespaces: its ports, bridge, firewall rules and mounts
# then end with it. It leaves FOLDER, which gets the file `kubeconfig`, and control groups of that folder's name.
# The archives must have an image `pause`, since nothing can be pulled.
set -euo pipefail
[ "$$" = 1 ] || { echo "$0 needs namespaces of its own" >&2 && exit 2; }
folder=$1
images=("${@:2}")
group=$(basename "$folder")
address=10.244.0.1
cd "$folder"

start() {
    "$@" > >(sed -u "s/^/$1: /") 2>&1 &
}

# Some of the programs' paths cannot be configured.
for place in /run /var/lib /var/log; do
    mount -t tmpfs cluster "$place"
done
mount -t sysfs sysfs /mnt
mount --bind /mnt/class/net /sys/class/net
umount /mnt
mount --make-rshared /

# The kubelet writes these settings unless it finds them so, and no namespace confines them. It gets files instead.
for setting in vm/overcommit_memory=1 vm/panic_on_oom=0 kernel/panic=10 kernel/panic_on_oops=1 \
    kernel/keys/root_maxkeys=1000000 kernel/keys/root_maxbytes=25000000; do
    file=$(mktemp -p /run)
    echo "${setting#*=}" >"$file"
    mount --bind "$file" "/proc/sys/${setting%=*}"
done

# One hierarchy with version 2 of control groups, and one for each controller with version 1.
findmnt --noheadings --list --types cgroup,cgroup2 --output TARGET | while read -r hierarchy; do
    mkdir -p "$hierarchy/$group"
done

hostname machine
ip link set lo up
ip link add pods type bridge
ip address add "$address/24" dev pods
ip link set pods up
ip route add default dev pods

mkdir cni pods
cat >cni/pods.conflist <<END
{"cniVersion": "1.0.0", "name": "pods", "plugins": [{
    "type": "bridge", "bridge": "pods", "isDefaultGateway": true, "hairpinMode": true,
    "ipam": {"type": "host-local", "subnet": "10.244.0.0/24"}
}]}
END
cat >containerd.toml <<END
version = 2
root = "$folder/containerd"
disabled_plugins = ["io.containerd.internal.v1.opt"]
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "docker.io/library/pause:latest"
# Root may lack CAP_SYS_RESOURCE, and a profile of AppArmor would outlast the namespaces.
restrict_oom_score_adj = true
disable_apparmor = true
cni = { bin_dir = "$(dirname "$(type -P host-local)")", conf_dir = "$folder/cni" }
END
start containerd --config containerd.toml --log-level warn

# All parts use one token, and the API server's certificate is its own authority.
openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 2 -subj /CN=kubernetes \
    -addext "subjectAltName=IP:$address" -keyout key.pem -out certificate.pem 2>/dev/null
token=$(openssl rand -hex 16)
echo "$token,admin,admin,system:masters" >tokens.csv
cat >kubeconfig <<END
{apiVersion: v1, kind: Config, current-context: test,
 clusters: [{name: test, cluster: {server: "https://$address:6443", certificate-authority: "$folder/certificate.pem"}}],
 users: [{name: test, user: {token: "$token"}}],
 contexts: [{name: test, context: {cluster: test, user: test}}]}
END
export KUBECONFIG=$folder/kubeconfig HOME=$folder

start etcd --data-dir /var/lib/etcd --logger zap --log-level error
# SizeBasedListCostEstimate needs a newer etcd.
start kube-apiserver --etcd-servers http://127.0.0.1:2379 --advertise-address "$address" --service-cluster-ip-range 10.96.0.0/24 \
    --tls-cert-file certificate.pem --tls-private-key-file key.pem --token-auth-file tokens.csv --authorization-mode RBAC \
    --service-account-issuer test --service-account-key-file certificate.pem --service-account-signing-key-file key.pem \
    --kubelet-preferred-address-types InternalIP --feature-gates SizeBasedListCostEstimate=false

until [ -S /run/containerd/containerd.sock ]; do sleep 0.2; done
for archive in "${images[@]}"; do
    gzip -dcf "$archive" | ctr --namespace k8s.io images import -
done
until kubectl get --raw /readyz >/dev/null 2>&1; do sleep 1; done

cat >kubelet.yaml <<END
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
authentication: {anonymous: {enabled: true}, webhook: {enabled: false}}
authorization: {mode: AlwaysAllow}
cgroupDriver: cgroupfs
cgroupRoot: /$group
clusterDNS: [$address]
clusterDomain: cluster.local
resolvConf: ""
failSwapOn: false
oomScoreAdj: 0
volumePluginDir: $folder/plugins
podLogsDir: $folder/pods
# No image can be pulled again, and the disk may be nearly full of other things.
imageGCHighThresholdPercent: 100
evictionHard: {memory.available: 100Mi}
# How soon a changed ConfigMap or Secret reaches a pod.
syncFrequency: 5s
END
cat >Corefile <<END
cluster.local {
    bind $address
    kubernetes {
        kubeconfig $KUBECONFIG test
    }
}
END
start kube-controller-manager --kubeconfig kubeconfig --leader-elect=false --secure-port 0 --root-ca-file certificate.pem \
    --service-account-private-key-file key.pem --flex-volume-plugin-dir "$folder/plugins" --pvclaimbinder-sync-period 2s
start kube-scheduler --kubeconfig kubeconfig --leader-elect=false --secure-port 0
start kubelet --kubeconfig kubeconfig --config kubelet.yaml --root-dir "$folder/kubelet" --node-ip "$address"
# The size of the table of connections is the whole machine's.
start kube-proxy --kubeconfig kubeconfig --cluster-cidr 10.244.0.0/24 --conntrack-max-per-core 0
start coredns -conf Corefile
wait -n
