#!/bin/bash
# Process 1 of the namespaces that `cluster up` makes: starts the control plane and two nodes, then waits.
# node1 shares the control plane's namespaces. node2 has its own network and mount namespaces, routed through node1.
#
# usage: node.sh DIR BIN CGROUP     (started by `cluster up` only)
#
# It never ends by itself: `cluster down` ends it, and the kernel ends everything below it.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
D=$1 B=$2 CGROUP=$3
source "$here/daemons.sh"
wait_for 10 "the interface from outside" test -s "$D/address"
IP=$(cat "$D/address")
SERVICES=10.96.0.0/16 PODS1=10.244.0.0/17 PODS2=10.244.128.0/17
GATEWAY2=${IP%.*}.5 IP2=${IP%.*}.6   # the two ends of the link between the nodes
export CLUSTER_DIR=$D CLUSTER_PODS=10.244.0.0/16 CLUSTER_DNS=10.96.0.10
NODE1=$IP NODE2=$IP2 FAMILY=${LICTOR_IP_FAMILY:-ipv4}
export PATH=$B:$PATH KUBECONFIG=$D/admin.kubeconfig
cd "$D"

# --- a place of its own: what the daemons write outside DIR lands in memory and goes with the namespace
hide_system_directories
ip link set lo up
ip addr add "$IP/30" dev eth0
ip link set eth0 up
ip route add $SERVICES dev eth0   # Service addresses need a route to be rewritten; a stray packet dies here
iptables -w -t nat -A POSTROUTING -s $CLUSTER_PODS -o eth0 -j MASQUERADE   # the host has no route to pods

# --- the nodes. They start containerd at once, and kubelet when the control plane is ready.
ip netns add node2
ip link add node2 type veth peer name eth0 netns node2
ip addr add "$GATEWAY2/30" dev node2
ip link set node2 up
ip route add $PODS2 via "$IP2"
ip -n node2 -batch - <<IP
link set lo up
addr add $IP2/30 dev eth0
link set eth0 up
route add default via $GATEWAY2
IP
# The nodes keep their IPv4 addresses for the host's kubectl. Kubernetes knows only those in NODE1 and NODE2.
if [ "$FAMILY" != ipv4 ]; then
  ip addr add fd00:18::1/64 dev node2 nodad
  ip -n node2 addr add fd00:18::2/64 dev eth0 nodad
  ip -n node2 route add default via fd00:18::1
  ip route add fd00:244:0:2::/64 via fd00:18::2
  ip route add fd00:96::/112 dev node2
  [ "$FAMILY" = dual ] || NODE1='' NODE2='' PODS1='' PODS2='' SERVICES='' CLUSTER_PODS='' CLUSTER_DNS=fd00:96::10
  NODE1+=${NODE1:+,}fd00:18::1 NODE2+=${NODE2:+,}fd00:18::2 SERVICES+=${SERVICES:+,}fd00:96::/112
  PODS1+=${PODS1:+,}fd00:244:0:1::/64 PODS2+=${PODS2:+,}fd00:244:0:2::/64 CLUSTER_PODS+=${CLUSTER_PODS:+,}fd00:244::/48
fi
mkdir -p node2/{log,run}
# The taint keeps all pods on node1, unless they tolerate it.
part node2 nsenter --net=/run/netns/node2 unshare --mount \
  bash -ec 'source "$0"; hide_system_directories; exec "$@"' "$here/daemons.sh" \
  "$here/worker.sh" node2 "$D/node2" "$NODE2" "$PODS2" "$CGROUP-node2" zone2 lictor.dev/test=node2:NoSchedule
part node1 "$here/worker.sh" node1 "$D" "$NODE1" "$PODS1" "$CGROUP" zone1

# --- certificates and kubeconfigs
certificate() { # name subject [subjectAltName]
  openssl req -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj "$2" -keyout "pki/$1.key" -out "pki/$1.csr" 2>/dev/null
  printf 'basicConstraints=CA:FALSE\nkeyUsage=digitalSignature\nextendedKeyUsage=serverAuth,clientAuth\n%s\n' \
    "${3:+subjectAltName=$3}" > "pki/$1.ext"
  openssl x509 -req -in "pki/$1.csr" -CA pki/ca.crt -CAkey pki/ca.key -CAcreateserial -days 30 \
    -extfile "pki/$1.ext" -out "pki/$1.crt" 2>/dev/null
}
kubeconfig() { # name
  kubectl --kubeconfig "$1.kubeconfig" config set-cluster c --server "https://$IP:6443" --certificate-authority pki/ca.crt --embed-certs
  kubectl --kubeconfig "$1.kubeconfig" config set-credentials u --client-certificate "pki/$1.crt" --client-key "pki/$1.key" --embed-certs
  kubectl --kubeconfig "$1.kubeconfig" config set-context c --cluster c --user u
  kubectl --kubeconfig "$1.kubeconfig" config use-context c
}
openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 30 -subj /CN=kube-ca -keyout pki/ca.key -out pki/ca.crt 2>/dev/null
certificate apiserver /CN=kube-apiserver "DNS:kubernetes,DNS:kubernetes.default,DNS:kubernetes.default.svc,IP:127.0.0.1,IP:10.96.0.1,IP:fd00:96::1,IP:fd00:18::1,IP:$IP"
certificate node1 /O=system:nodes/CN=system:node:node1 "DNS:node1,IP:$IP,IP:fd00:18::1"
certificate node2 /O=system:nodes/CN=system:node:node2 "DNS:node2,IP:$IP2,IP:fd00:18::2"
certificate admin /O=system:masters/CN=admin
certificate controllers /CN=system:kube-controller-manager
certificate scheduler /CN=system:kube-scheduler
certificate proxy /CN=system:kube-proxy
openssl genrsa -out pki/accounts.key 2048 2>/dev/null
openssl rsa -in pki/accounts.key -pubout -out pki/accounts.pub 2>/dev/null
for name in admin controllers scheduler node1 node2 proxy; do kubeconfig $name >/dev/null; done

# --- control plane
# What programs in pods ask of the API server, in log/audit.log.
cat > audit.yaml <<YAML
apiVersion: audit.k8s.io/v1
kind: Policy
omitStages: [RequestReceived]
rules:
  - {level: None, userGroups: ["system:serviceaccounts:kube-system"]}
  - {level: Metadata, userGroups: ["system:serviceaccounts"]}
  - {level: None}
YAML
part etcd etcd --data-dir "$D/etcd" --log-level warn
part apiserver kube-apiserver --etcd-servers=http://127.0.0.1:2379 --service-cluster-ip-range="$SERVICES" --allow-privileged \
  --authorization-mode=Node,RBAC --enable-admission-plugins=NodeRestriction --client-ca-file=pki/ca.crt \
  --tls-cert-file=pki/apiserver.crt --tls-private-key-file=pki/apiserver.key \
  --service-account-issuer=https://kubernetes.default.svc \
  --service-account-key-file=pki/accounts.pub --service-account-signing-key-file=pki/accounts.key \
  --audit-policy-file=audit.yaml --audit-log-path=log/audit.log \
  --advertise-address="${NODE1%,*}" --kubelet-preferred-address-types=InternalIP --kubelet-certificate-authority=pki/ca.crt \
  --kubelet-client-certificate=pki/admin.crt --kubelet-client-key=pki/admin.key

# --- the images, while the API server starts
"$here/image.sh" "$B" "$D/tools.tar"
"$here/programs-image.sh" "$D/programs.tar"
for socket in run/containerd.sock node2/run/containerd.sock; do
  wait_for 30 containerd ctr -a $socket version
  for image in tools programs; do ctr -a $socket -n k8s.io images import $image.tar; done
done
rm tools.tar programs.tar

wait_for 90 kube-apiserver kubectl get --raw /readyz
part controllers kube-controller-manager --kubeconfig=controllers.kubeconfig --leader-elect=false --use-service-account-credentials \
  --service-account-private-key-file=pki/accounts.key --root-ca-file=pki/ca.crt --kube-api-qps=200 --kube-api-burst=300 \
  --flex-volume-plugin-dir="$D/volume-plugins"
part scheduler kube-scheduler --kubeconfig=scheduler.kubeconfig --leader-elect=false
touch control-plane-ready

# --- what every cluster has: cluster DNS, and a default class of volumes
mkdir -m 0777 -p volumes/{0..9}
sed "s/clusterIP: .*/clusterIP: '$CLUSTER_DNS'/" "$here/cluster-dns.yaml" > cluster-dns.yaml
kubectl apply -f cluster-dns.yaml -f - <<YAML
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata: {name: standard, annotations: {storageclass.kubernetes.io/is-default-class: "true"}}
provisioner: kubernetes.io/no-provisioner
volumeBindingMode: WaitForFirstConsumer
$(for i in {0..9}; do cat <<VOLUME
---
apiVersion: v1
kind: PersistentVolume
metadata: {name: volume-$i}
spec:
  capacity: {storage: 20Gi}
  accessModes: [ReadWriteOnce]
  storageClassName: standard
  persistentVolumeReclaimPolicy: Retain
  hostPath: {path: $D/volumes/$i}
VOLUME
done)
YAML
wait_for 60 "the nodes" kubectl get node node1 node2
kubectl wait --for=condition=Ready node/node1 node/node2 --timeout=90s
kubectl -n kube-system rollout status deployment/coredns --timeout=90s
touch ready
wait
