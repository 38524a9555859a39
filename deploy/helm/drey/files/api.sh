# shellcheck shell=sh
# What the chart's Jobs do through the API of Kubernetes. Each function can be repeated.
# The functions need curl and the tools of BusyBox.
set -eu

account=/var/run/secrets/kubernetes.io/serviceaccount
namespace=$(cat $account/namespace)
core=api/v1/namespaces/$namespace
case $KUBERNETES_SERVICE_HOST in
*:*) server="[$KUBERNETES_SERVICE_HOST]:$KUBERNETES_SERVICE_PORT" ;;
*) server=$KUBERNETES_SERVICE_HOST:$KUBERNETES_SERVICE_PORT ;;
esac

fail() {
  printf 'error: %s\n' "$*" >&2
  exit 1
}

# Sets `reply`. Returns 1 after the tolerated HTTP status, and ends the script after any other error.
# The token and the body are no arguments of curl, because other processes could read those.
call() { # TOLERATED METHOD PATH [BODY]
  type=json
  [ "$2" != PATCH ] || type=merge-patch+json
  reply=$(
    printf %s "${4:-}" | curl --silent --show-error --globoff --noproxy '*' --max-time 30 --cacert $account/ca.crt \
      --request "$2" --header @/dev/fd/3 --data-binary @- --write-out ' %{http_code}' "https://$server/$3" 3<<HEADERS
Authorization: Bearer $(cat $account/token)
Content-Type: application/$type
HEADERS
  ) || fail "$2 $3: the API server does not answer"
  case ${reply##* } in
  2??) return 0 ;;
  "$1") return 1 ;;
  *) fail "$2 $3: $reply" ;;
  esac
}

# Creates an object, unless one of its name exists.
create() { # RESOURCE OBJECT
  call 409 POST "$core/$1" "$2" || true
}

create_secret() { # METADATA KEY
  value=$(od -An -v -N32 -tx1 /dev/urandom | tr -d ' \n')
  [ ${#value} = 64 ] || fail "cannot read random bytes"
  create secrets "{\"metadata\": $1, \"stringData\": {\"$2\": \"$value\"}}"
}

# Creates the ConfigMap that ends the bootstrap, as soon as one of the nodes is ready.
end_bootstrap() { # NAME OBJECT ADDRESSES
  until call 404 GET "$core/configmaps/$1"; do
    echo "waiting for a node to become ready"
    sleep 1
    for address in $3; do
      if curl --silent --fail --noproxy '*' --max-time 2 --output /dev/null "http://$address/readyz"; then
        create configmaps "$2"
      fi
    done
  done
}

is_less() { # QUANTITY QUANTITY
  awk -v left="$1" -v right="$2" '
    function bytes(text,  unit, count, power) {
      unit = text
      sub(/^[0-9.]+/, "", unit)
      count = text + 0
      if (unit == "") return count
      if (unit == "m") return count / 1000
      for (power = index("KMGTP", toupper(substr(unit, 1, 1))); power > 0; power--) count *= (unit ~ /i/ ? 1024 : 1000)
      return count
    }
    BEGIN { exit !(bytes(left) < bytes(right)) }'
}

# Expands those of the claims that exist and are smaller.
grow_claims() { # SIZE CLAIMS
  for claim in $2; do
    call 404 GET "$core/persistentvolumeclaims/$claim" || continue
    size=$(printf %s "$reply" | tr -d ' \n' | sed -n 's/.*"requests":{"storage":"\([^"]*\)".*/\1/p')
    [ -n "$size" ] || fail "the claim $claim has no size"
    if is_less "$size" "$1"; then
      echo "expanding $claim from $size to $1"
      call none PATCH "$core/persistentvolumeclaims/$claim" "{\"spec\": {\"resources\": {\"requests\": {\"storage\": \"$1\"}}}}"
    fi
  done
}

# Deletes a stateful set, and leaves its pods running.
orphan_pods() { # NAME
  path=apis/apps/v1/namespaces/$namespace/statefulsets/$1
  call 404 DELETE "$path" '{"propagationPolicy": "Orphan"}' || return 0
  while call 404 GET "$path"; do sleep 1; done
}
