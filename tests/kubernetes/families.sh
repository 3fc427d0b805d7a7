#!/bin/bash
# Tests the example, DNS, Services and a Gateway on an IPv6-only cluster and on a dual-stack one. Needs root.
#
# usage: tests/kubernetes/families.sh [FAMILY...]     FAMILY is ipv6 or dual; both by default
set -euo pipefail
[ $# -gt 0 ] || set -- ipv6 dual
if [ -n "${LICTOR_TEST_KUBECONFIG:-}" ]; then
  echo "families.sh: unset LICTOR_TEST_KUBECONFIG; this script creates its own clusters" >&2
  exit 2
fi
steps=(
  install::install servers::three_vote install::helm_test
  chain::start chain::answers chain::unintentional_is_refused
  dns::cluster_dns_answers dns::dns_service_answers dns::srv_carries_the_ports dns::synced_service_resolves
  services gateway::serves_https_through_changes
)
for family in "$@"; do
  echo "IP family: $family"
  LICTOR_IP_FAMILY=$family LICTOR_STEPS=${steps[*]} "$(dirname "$0")/run.sh"
done
