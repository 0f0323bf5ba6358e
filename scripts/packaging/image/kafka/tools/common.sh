# shellcheck shell=bash
# What the stand-ins for Kafka's tools share: their options, and waiting for a broker.
set -euo pipefail
tool=$(basename "$0" .sh)
# The `rookery` command that an error suggests.
instead='rookery help'
servers='' properties=''
connection=()

fail() { echo "$tool: $*" >&2; exit 1; }
unsupported() { echo "$tool: $1 is not supported in this image; use \`$instead\`" >&2; exit 2; }

# Calls the tool's `option NAME VALUE` for each argument. The options in VALUED take a value.
parse() { # VALUED ARGUMENT...
  local valued=" $1 --bootstrap-server --command-config " name value
  shift
  while (($#)); do
    name=$1 value=''
    shift
    if [[ $name = --*=* ]]; then
      value=${name#*=} name=${name%%=*}
    elif [[ $valued = *" $name "* ]]; then
      (($#)) || fail "$name needs a value"
      value=$1
      shift
    fi
    case $name in
    --bootstrap-server) servers=$value ;;
    --command-config) properties=$value ;;
    *) option "$name" "$value" ;;
    esac
  done
}

property() { [ -z "$properties" ] || sed -n "s/\r//; s/^\s*$1\s*[=:]\s*//p" "$properties" | tail -n 1; }

# Sets `connection`. Kafka's clients also accept a listener name before an address, and no host.
connect() {
  [ -z "$properties" ] || [ -r "$properties" ] || fail "cannot read $properties"
  [ -n "$servers" ] || servers=$(property bootstrap.servers)
  [ -n "$servers" ] || fail "--bootstrap-server is required"
  servers=$(sed -E 's#[A-Za-z0-9_-]+://##g; s/ //g; s/(^|,):/\1localhost:/g' <<<"$servers")
  connection=(--bootstrap "$servers" ${properties:+--command-config "$properties"})
}

# Repeats a command while it exits with 4, as `rookery` does if the cluster is unreachable.
retry() { # SECONDS COMMAND...
  local deadline=$((SECONDS + $1)) status
  while ((SECONDS < deadline)); do
    "${@:2}" &>/dev/null && return || status=$?
    ((status == 4)) || break
    sleep 0.5
  done
  "${@:2}" >/dev/null
}

# Init containers rely on Kafka's tools to wait for the broker, for default.api.timeout.ms.
wait_for_broker() {
  local milliseconds
  connect
  milliseconds=$(property default.api.timeout.ms)
  [[ $milliseconds =~ ^[1-9][0-9]*$ ]] || milliseconds=60000
  retry $((milliseconds / 1000)) rookery topic list "${connection[@]}"
}
