#!/bin/bash
# Carries the data of a Consul cluster over to lictor: keys, access control, config entries, prepared queries.
#
# usage: deploy/from-consul.sh save|load DIR [-accept-weaker-security]        at CONSUL_HTTP_ADDR, with CONSUL_HTTP_TOKEN and CONSUL_CACERT
#
# `save` asks a cluster, `load` fills an empty one; docs/migrate.md says when. DIR holds secrets. Needs curl and jq.
set -euo pipefail
shopt -s lastpipe # the loop in send() sets a variable of this shell
if ! [[ $#:${1-}:${3-} =~ ^(2:(save|load):|3:load:-accept-weaker-security)$ ]]; then sed -n '4s/^# //p' "$0" >&2; exit 2; fi
address=${CONSUL_HTTP_ADDR:-127.0.0.1:8500}
if [ -n "${CONSUL_CACERT-}" ]; then
  CONSUL_CACERT=$(realpath "$CONSUL_CACERT")
  export CURL_CA_BUNDLE=$CONSUL_CACERT
fi
command -v consul > /dev/null || consul() { lictor "$@"; }
umask 077
[ "$1" = load ] || mkdir -p "$2"
cd "$2"
# In this order: what refers to something comes after it.
kinds="mesh proxy-defaults service-defaults jwt-provider service-resolver service-splitter service-router inline-certificate
  file-system-certificate ingress-gateway terminating-gateway api-gateway http-route tcp-route exported-services service-intentions"

request() { # PATH [curl's options]
  curl -sS -H @<(printf 'X-Consul-Token: %s' "${CONSUL_HTTP_TOKEN-}") "$address/v1/$1" "${@:2}"
}
each() { # PATH: reads PATH/ID for each ID of stdin
  while read -r id; do request "$1/$id" -f; done
}
entries() { # KIND: of config entries, if the cluster's version knows it
  answer=$(request "config/$1" -w '\n%{http_code}')
  case $answer in
    *$'\n'200) echo "${answer%$'\n'*}" ;;
    *"invalid config entry kind: service-intentions"*) # before 1.9 they were none
      request connect/intentions -f | jq 'group_by(.DestinationName) | map({Kind: "service-intentions",
        Name: .[0].DestinationName,
        Sources: map({Name: .SourceName, Action, Description, LegacyID: .ID, LegacyMeta: .Meta})})' ;;
    *"invalid config entry kind"*) ;;
    *) echo "not saved: config entries: ${answer%$'\n'*}" >&2; return 1 ;;
  esac
}
send() { # METHOD PATH FILTER FILE: sends each document of a file, as the filter has it
  jq -c "$3 | del(.Hash, .CreateIndex, .ModifyIndex, .CreateTime, .Policies[]?.ID, .Roles[]?.ID)" "$4" |
    while read -r document; do
      answer=$(request "$2" -X "$1" --data-binary @- -w '\n%{http_code}' <<< "$document")
      [ "${answer##*$'\n'}" = 200 ] && continue
      echo "not loaded: $(jq -r '[.Kind, .Name // .AccessorID // .BindName] | map(values) | join(" ")' <<< "$document")" \
        "of $4: ${answer%$'\n'*}" >&2
      failed=1
    done
}

if [ "$1" = save ]; then
  consul kv export > keys.json
  request query -f > queries.json
  for kind in $kinds; do entries "$kind"; done > entries.json
  if [ "$(request acl/policies -o /dev/null -w '%{http_code}')" != 401 ]; then # which it is without access control
    request acl/policies -f | jq -r '.[].ID' | each acl/policy > policies.json
    request acl/roles -f > roles.json
    request acl/auth-methods -f | jq -r '.[].Name' | each acl/auth-method > methods.json
    request acl/binding-rules -f > rules.json
    request acl/tokens -f | jq -r '.[].AccessorID' | each acl/token > tokens.json
  fi
else
  consul snapshot inspect -config-entries entries.json || [ $# = 3 ] || exit 1
  answer=$(request internal/consul-origin -X PUT -w '\n%{http_code}')
  if [ "${answer##*$'\n'}" != 200 ]; then
    echo "cannot keep the default deny of client agents: status ${answer##*$'\n'}: ${answer%$'\n'*}" >&2
    echo "use a management token; with older agents, upgrade them or add -accept-weaker-security" >&2
    [ $# = 3 ] || exit 1
  fi
  failed=0
  consul kv import @keys.json > /dev/null || failed=1
  if [ -e policies.json ]; then
    send PUT acl/policy 'select(.ID | startswith("00000000-") | not) | del(.ID)' policies.json
    send PUT acl/role '.[] | del(.ID)' roles.json
    send PUT acl/auth-method . methods.json
    send PUT acl/binding-rule '.[] | del(.ID)' rules.json
    send PUT acl/token/00000000-0000-0000-0000-000000000002 'select(.SecretID == "anonymous")' tokens.json
    send PUT acl/token 'select(.SecretID != "anonymous" and .SecretID != env.CONSUL_HTTP_TOKEN and (.AuthMethod // "") == "")' tokens.json
  fi
  send PUT config '.[]' entries.json
  send POST query '.[] | del(.ID)' queries.json
  exit $failed
fi
