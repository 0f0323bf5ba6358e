#!/usr/bin/env bash
# Kafka's tools for configs and for the cluster as such. Started by ./run: BOOTSTRAP, KILL_NODE, START_NODE and SCRATCH are set.
set -uo pipefail
here=$(cd "$(dirname "$0")" && pwd)
work=$SCRATCH/configs
mkdir -p "$work"
. "$here/checks.sh"
alter() { # FILE TYPE NAME CONFIGS...: name "" is the default of all
  local file=$work/$1 name=(--entity-default)
  [ -z "$3" ] || name=(--entity-name "$3")
  tool configs --alter --entity-type "$2" "${name[@]}" --add-config "$4" >"$file" 2>&1
}

tool topics --create --topic configs --partitions 1 >"$work/create" 2>&1 &
tool broker-api-versions >"$work/versions" 2>&1 &
tool metadata-quorum describe --status >"$work/status" 2>&1 &
wait
why=
[ "$(grep -c 'DescribeQuorum(55): 0 to 2 \[usable: 2\]' "$work/versions")" = 3 ] || why="not three brokers that have DescribeQuorum: $(head -n 5 "$work/versions")"
report api-versions "$why"
why=
grep -qE '^LeaderId: +[1-3]$' "$work/status" || why+="no leader; "
grep -qE '^HighWatermark: +[1-9]' "$work/status" || why+="no high watermark; "
[ "$(grep '^CurrentVoters' "$work/status" | grep -oE '"id": [1-3]' | sort -u | wc -l)" = 3 ] || why+="not three voters; "
report quorum-status "${why:+$why$(cat "$work/status")}"

# A broker more comes and goes: it is to be forgotten.
node start 4
node kill 4
tool metadata-quorum describe --replication >"$work/replication" 2>&1 &
tool features describe >"$work/features" 2>&1 &
cluster() { # COMMAND ARGS: it takes the address behind the command
  timeout 60 "$here/kafka-tool" cluster "$1" --bootstrap-server "$BOOTSTRAP" "${@:2}"
}
cluster unregister --id 99 >"$work/nobody" 2>&1 &
cluster unregister --id 4 >"$work/unregister" 2>&1 &
cluster cluster-id >"$work/id" 2>&1 &
wait
why=
[ "$(awk '$1 ~ /^[1-3]$/ && $3 > 0 && $NF ~ /Leader|Follower/' "$work/replication" | wc -l)" = 3 ] || why=$(cat "$work/replication")
report quorum-replication "$why"
expect features-describe 'Feature: metadata.version' "$work/features"
why=
for feature in transaction.version=2 group.version=1 streams.version=1 share.version=2; do
  grep -qE "Feature: ${feature%=*}\s.*FinalizedVersionLevel: ${feature#*=}\s" "$work/features" || why+="no $feature; "
done
report features-finalized "${why:+$why$(cat "$work/features")}"
expect cluster-unregister 'Broker 4 is no longer registered' "$work/unregister"
expect cluster-unregister-unknown BrokerIdNotRegisteredException "$work/nobody"
why=
grep -qE '^Cluster ID: [A-Za-z0-9_-]{22}$' "$work/id" || why=$(cat "$work/id")
report cluster-id "$why"

tool features upgrade --feature no.such.version=1 >"$work/upgrade" 2>&1 &
alter fixed brokers 1 num.partitions=3 &
alter illegal topics configs retention.ms=soon &
cluster list-endpoints >"$work/endpoints" 2>&1 &
wait
why=
[ "$(awk '$1 ~ /^[0-9]+$/ { print $2 ":" $3 }' "$work/endpoints" | sort | paste -sd,)" = "$(tr , '\n' <<<"$BOOTSTRAP" | sort | paste -sd,)" ] || why=$(cat "$work/endpoints")
report cluster-endpoints "$why"
expect features-upgrade-unknown 'does not support this feature' "$work/upgrade"
expect broker-read-only 'Cannot update these configs dynamically' "$work/fixed"
expect topic-illegal 'Invalid value soon for configuration retention.ms' "$work/illegal"

alter all brokers "" message.max.bytes=2000000 &
alter topic topics configs 'cleanup.policy=[compact,delete],retention.ms=5000' &
alter logger broker-loggers 1 rookery.admin=WARN &
alter group groups configs consumer.session.timeout.ms=50000 &
wait
tool client-metrics --alter --name configs --metrics org.apache.kafka. --interval 30000 >"$work/subscribe" 2>&1 &
tool configs --describe --all --entity-type brokers --entity-name 1 >"$work/broker" 2>&1 &
tool configs --describe --entity-type topics --entity-name configs >"$work/topic" 2>&1 &
wait
expect broker-cluster-wide 'message.max.bytes=2000000 sensitive=false synonyms={DYNAMIC_DEFAULT_BROKER_CONFIG:message.max.bytes=2000000' "$work/broker"
expect broker-without-effect 'num.io.threads=8 sensitive=false synonyms={DEFAULT_CONFIG:num.io.threads=8}' "$work/broker"
expect broker-secret 'ssl.key.password=null sensitive=true' "$work/broker"
why=
grep -q 'cleanup.policy=compact,delete sensitive=false' "$work/topic" && grep -q 'retention.ms=5000 ' "$work/topic" || why=$(cat "$work/topic")
report topic-configs "$why"

tool configs --describe --entity-type broker-loggers --entity-name 1 >>"$work/logger" 2>&1 &
tool client-metrics --describe --name configs >"$work/subscription" 2>&1 &
tool configs --describe --entity-type groups --entity-name configs >"$work/group" 2>&1 &
tool configs --alter --entity-type brokers --entity-default --delete-config message.max.bytes >"$work/delete" 2>&1 &
wait
expect client-metrics 'interval.ms=30000' "$work/subscription"
expect broker-loggers 'rookery.admin=WARN sensitive=false' "$work/logger"
expect group-configs 'consumer.session.timeout.ms=50000' "$work/group"
expect broker-default-again 'Completed updating default config for brokers in the cluster.' "$work/delete"

# A voter that is not the controller gives its vote up and gets it back. Kafka's tool reads who that is where a controller of Kafka's has it.
voter=$(($(awk '$1 == "LeaderId:" { print $2 }' "$work/status") % 3 + 1))
read -r directory endpoint < <(sed -n 's/^CurrentVoters.*"id": '$voter', "directoryId": "\([^"]*\)", "endpoints": \["\([^"]*\)".*/\1 \2/p' "$work/status")
printf '%s\n' version=1 "node.id=$voter" "directory.id=$directory" "cluster.id=$(awk '$1 == "ClusterId:" { print $2 }' "$work/status")" >"$work/meta.properties"
printf '%s\n' "node.id=$voter" process.roles=controller controller.listener.names=CONTROLLER "listeners=$endpoint" "log.dirs=$work" >"$work/controller"
voters() { # FILE: their ids
  tool metadata-quorum describe --status >"$work/$1" 2>&1
  grep '^CurrentVoters' "$work/$1" | grep -oE '"id": [0-9]+' | cut -d' ' -f2 | sort | paste -sd,
}
tool metadata-quorum remove-controller --controller-id "$voter" --controller-directory-id "$directory" >"$work/removed" 2>&1
left=$(voters left)
tool metadata-quorum --command-config "$work/controller" add-controller >"$work/added" 2>&1
why=
[ "$left" = "$(seq 3 | grep -v "$voter" | paste -sd,)" ] || why="voters $left: $(cat "$work/removed")"
report quorum-remove "$why"
why=
[ "$(voters again)" = 1,2,3 ] || why=$(cat "$work/added" "$work/again")
report quorum-add "$why"
exit 0
