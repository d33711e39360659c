#!/usr/bin/env bash
# Usage: cluster.sh COMMAND...
#
# Starts a Kubernetes with one node, and runs a command on that node. The node has a network,
# processes, mounts and control groups of its own, which end with the command. Its files and logs
# are in its /run. `cargo xtask e2e kubernetes` uses this, and checks that the host is unchanged.
# With `bash` as the command, you can run that, kubectl and helm as often as you like.
set -eEuo pipefail

if [ $$ != 1 ]; then
  [ "$(id -u)" = 0 ] || { echo "a kubelet needs root" >&2; exit 1; }
  for program in containerd runc /usr/lib/cni/bridge iptables ip openssl \
    kubelet kubectl helm etcd coredns minio; do
    command -v $program >/dev/null || { cat >&2 <<END; exit 1; }
$program isn't installed. To install everything on Debian:
  apt-get install containerd runc containernetworking-plugins iptables iproute2 openssl
  micromamba create -p ~/kubernetes -c conda-forge kubernetes-server=1.34 kubernetes-client=1.34 \\
    kubernetes-helm etcd coredns minio-server && PATH=\$PATH:~/kubernetes/bin
END
  done
  # In each hierarchy, the node gets a control group that it sees as the root. It's below our own,
  # so that our limits still apply. Version 2 only allows that below a group without processes.
  groups=()
  trap 'for group in "${groups[@]}"; do find "$group" -depth -type d -delete; done' EXIT
  while IFS=: read -r _ controllers own; do
    if [ -n "$controllers" ]; then
      parent=$(findmnt -nf -o TARGET -t cgroup -O "$controllers")$own
    else
      parent=$(findmnt -nf -o TARGET -t cgroup2)$(dirname "$own") || continue
    fi
    mkdir "$parent/roo-kubernetes-$$"
    groups+=("$parent/roo-kubernetes-$$")
    if [ "$controllers" = cpuset ]; then
      for file in cpuset.cpus cpuset.mems; do cat "$parent/$file" >"${groups[-1]}/$file"; done
    fi
  done </proc/self/cgroup
  (
    for group in "${groups[@]}"; do echo $BASHPID >"$group/cgroup.procs"; done
    exec unshare --net --mount --uts --ipc --cgroup --pid --fork --kill-child --mount-proc "$0" "$@"
  )
  exit
fi

# Process 1 ignores signals without a handler.
trap 'exit 1' INT TERM

# No program on the node can change the host's kernel settings, except for those of the node's own
# network. The kubelet insists on setting some, so it gets copies.
hierarchies=$(findmnt -rn -o FSTYPE,FS-OPTIONS,TARGET -t cgroup,cgroup2)
umount --lazy /sys
mount -t sysfs -o ro sysfs /sys
mount -t tmpfs tmpfs /sys/fs/cgroup
while read -r type options target; do
  mkdir -p "$target"
  mount -t "$type" -o "$options" "$type" "$target"
done <<<"$hierarchies"
for dir in /run /var/lib /var/log; do mount -t tmpfs tmpfs $dir; done
mount --bind /proc/sys /proc/sys
mount --bind /proc/sys/net /proc/sys/net
mount -o remount,bind,ro /proc/sys
for setting in vm/{overcommit_memory,panic_on_oom} kernel/{panic,panic_on_oops} \
  kernel/keys/root_max{keys,bytes}; do
  copy=$(mktemp -p /run)
  cat /proc/sys/$setting >"$copy"
  mount --bind "$copy" /proc/sys/$setting
done
if [ -e /sys/fs/cgroup/cgroup.controllers ]; then
  mkdir /sys/fs/cgroup/init
  echo 1 >/sys/fs/cgroup/init/cgroup.procs
fi

address=10.200.0.1
export ROO_TEST_NODE=$address KUBECONFIG=/run/kubeconfig KUBECACHEDIR=/run/cache
export HELM_CACHE_HOME=/run/cache
cd /run
trap 'tail --lines=15 /run/*.log' ERR
start() { "$@" &>"/run/$1.log" & }
wait_for() { timeout 300 sh -c "until $* >/dev/null 2>&1; do sleep 1; done"; }

hostname node
ip link set lo up
ip link add node type bridge
ip address add $address/24 dev node
ip link set node up
ip route add default dev node
echo 1 >/proc/sys/net/ipv4/ip_forward
openssl genrsa -out key 2>/dev/null
token=$(openssl rand -hex 16)
echo "$token,admin,admin,system:masters" >tokens
cat >kubeconfig <<END
clusters: [{name: it, cluster: {server: "https://$address:6443", insecure-skip-tls-verify: true}}]
users: [{name: it, user: {token: "$token"}}]
contexts: [{name: it, context: {cluster: it, user: it}}]
current-context: it
END
chmod 600 kubeconfig
mkdir cni
cat >cni/bridge.conflist <<END
{"cniVersion": "0.4.0", "name": "pods", "plugins": [{"type": "bridge", "isGateway": true,
  "hairpinMode": true, "ipam": {"type": "host-local", "ranges": [[{"subnet": "10.201.0.0/24"}]],
  "routes": [{"dst": "0.0.0.0/0"}]}}]}
END
cat >containerd.toml <<END
version = 2
disabled_plugins = ["io.containerd.internal.v1.opt"]
[plugins."io.containerd.grpc.v1.cri"]
  sandbox_image = "localhost/pause:1"
  disable_apparmor = true
  restrict_oom_score_adj = true
  cni = {bin_dir = "/usr/lib/cni", conf_dir = "/run/cni"}
END
cat >kubelet.yaml <<END
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
address: $address
authentication: {anonymous: {enabled: true}, webhook: {enabled: false}}
authorization: {mode: AlwaysAllow}
cgroupDriver: cgroupfs
clusterDNS: [$address]
clusterDomain: cluster.local
containerRuntimeEndpoint: unix:///run/containerd/containerd.sock
enforceNodeAllocatable: []
failSwapOn: false
resolvConf: /dev/null
volumePluginDir: /run/volume-plugins
END
echo ".:53 {
  bind $address
  kubernetes cluster.local {
    kubeconfig /run/kubeconfig
  }
}" >Corefile

start etcd --data-dir etcd --unsafe-no-fsync
start kube-apiserver --etcd-servers=http://127.0.0.1:2379 --advertise-address=$address \
  --cert-dir=certs --token-auth-file=tokens --authorization-mode=RBAC \
  --service-cluster-ip-range=10.202.0.0/24 --kubelet-preferred-address-types=InternalIP \
  --service-account-issuer=https://localhost --service-account-key-file=key \
  --service-account-signing-key-file=key
start containerd --config containerd.toml
wait_for kubectl get --raw /readyz
start kube-controller-manager --kubeconfig=kubeconfig --service-account-private-key-file=key \
  --root-ca-file=certs/apiserver.crt --flex-volume-plugin-dir=/run/volume-plugins \
  --leader-elect=false
start kube-scheduler --kubeconfig=kubeconfig --leader-elect=false
start kube-proxy --kubeconfig=kubeconfig --conntrack-max-per-core=0
start coredns -conf Corefile
wait_for ctr version
# Every pod has a process that only keeps its network.
(cd "$OLDPWD" && "$(dirname "$0")/image.sh" localhost/pause:1 /usr/bin/sleep sleep infinity)
start kubelet --config=kubelet.yaml --kubeconfig=kubeconfig --node-ip=$address
wait_for kubectl wait --for=condition=Ready node/node

trap - ERR
cd "$OLDPWD"
"$@"
