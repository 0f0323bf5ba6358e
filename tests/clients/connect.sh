#!/usr/bin/env bash
# Kafka Connect, MirrorMaker and Trogdor, which run for long and are asked by HTTP or by what they write. Started by ./run: BOOTSTRAP, KILL_NODE,
# START_NODE and SCRATCH are set.
set -uo pipefail
here=$(cd "$(dirname "$0")" && pwd)
work=$SCRATCH/connect
mkdir -p "$work"
. "$here/checks.sh"
trap 'kill -KILL $(jobs -p) 2>/dev/null' EXIT

start() { # NAME TOOL ARGS: in the background; ${pid[NAME]} is its process, $work/NAME what it says
  local name=$1
  shift
  LOG_LEVEL=info "$here/kafka-tool" "$@" >"$work/$name" 2>&1 &
  pid[$name]=$!
}
declare -A pid=()
within() { # SECONDS COMMAND...: until it succeeds
  local end=$((SECONDS + $1))
  shift
  until "$@"; do
    [ $SECONDS -lt $end ] || return 1
    sleep 0.2
  done
}
said() { # NAME TEXT
  grep -qF -- "$2" "$work/$1"
}
lines() { # FILE COUNT: has each of the first COUNT lines, at least once
  [ -e "$1" ] && cmp -s <(seq "$2" | sort) <(sort -u "$1")
}
wrong() { # WHY NAME...: with the errors that these programs tell
  local why=$1 name
  shift
  for name; do why+="; $name: $(grep -vE ' (INFO|WARN) |^\s+at ' "$work/$name" | tail -n 3)"; done
  echo "$why"
}
# A file becomes a topic, and the topic another file.
connector() { # NAME CLASS KEY=VALUE...
  printf 'name=%s\nconnector.class=org.apache.kafka.connect.file.FileStream%sConnector\ntasks.max=1\n' "$1" "$2"
  shift 2
  printf '%s\n' "$@"
}
worker() { # KEY=VALUE...
  printf '%s\n' "bootstrap.servers=$BOOTSTRAP" {key,value}.converter=org.apache.kafka.connect.storage.StringConverter offset.flush.interval.ms=500 \
    listeners=http://127.0.0.1:0 plugin.discovery=service_load "$@"
}

# One process that keeps its offsets in a file.
worker "offset.storage.file.filename=$work/offsets" >"$work/standalone.properties"
connector lines-in Source "file=$work/in" topic=connect-lines >"$work/source.properties"
connector lines-out Sink "file=$work/out" topics=connect-lines >"$work/sink.properties"
seq 500 >"$work/in"
start standalone connect-standalone "$work/standalone.properties" "$work/source.properties" "$work/sink.properties"
# Meanwhile the topics of a cluster of workers are made.
worker group.id=connect {config,offset,status}.storage.replication.factor=3 offset.storage.partitions=5 session.timeout.ms=6000 heartbeat.interval.ms=1000 \
  scheduled.rebalance.max.delay.ms=1000 {config.storage.topic=connect-configs,offset.storage.topic=connect-offsets,status.storage.topic=connect-status} \
  >"$work/distributed.properties"
"$here/kafka-tool" connect-internal-topics create --worker-config "$work/distributed.properties" >"$work/topics" 2>&1
tool configs --describe --entity-type topics --entity-name connect-offsets >"$work/compacted" 2>&1
expect internal-topics cleanup.policy=compact "$work/compacted"
why=
within 180 lines "$work/out" 500 || why="not all lines arrived"
kill "${pid[standalone]}"
wait "${pid[standalone]}"
seq 501 600 >>"$work/in"
start standalone connect-standalone "$work/standalone.properties" "$work/source.properties" "$work/sink.properties"
within 180 lines "$work/out" 600 || why+=" not all lines arrived after it came back"
[ "$(wc -l <"$work/out")" = 600 ] || why+=" $(wc -l <"$work/out") lines instead of 600, each once"
report standalone "${why:+$(wrong "$why" standalone)}"
kill "${pid[standalone]}"

# Two workers: the connectors of the one that dies go on where they were, at the other.
start one connect-distributed "$work/distributed.properties"
start two connect-distributed "$work/distributed.properties"
url() { # NAME: of a worker's HTTP API
  sed -n 's/.*REST server listening at \(http:[^, ]*\).*/\1/p' "$work/$1" | head -n 1
}
create() { # WORKER NAME CLASS KEY=VALUE...
  local worker=$1
  shift
  [ -n "$(url "$worker")" ] || return 1
  connector "$@" | python3 -c 'import json, sys; print(json.dumps(dict(l.rstrip("\n").split("=", 1) for l in sys.stdin)))' |
    curl -sS -m 20 -f -X PUT -H 'Content-Type: application/json' -d @- "$(url "$worker")connectors/$1/config" >>"$work/asked" 2>&1
}
running() { # CONNECTOR WORKER
  [ -n "$(url "$2")" ] || return 1
  curl -sS -m 20 "$(url "$2")connectors/$1/status" 2>/dev/null | grep -q '"tasks":\[{"id":0,"state":"RUNNING"'
}
seq 300 >"$work/spread-in"
why=
within 180 create one spread-in Source "file=$work/spread-in" topic=connect-spread || why="no connector could be made: $(tail -n 2 "$work/asked")"
within 40 create one spread-out Sink "file=$work/spread-out" topics=connect-spread || why+="; no second one"
within 40 lines "$work/spread-out" 300 || why+="; not all lines arrived"
kill -KILL "${pid[one]}"
seq 301 400 >>"$work/spread-in"
within 60 lines "$work/spread-out" 400 || why+="; not all lines arrived after a worker died"
within 20 running spread-in two && within 20 running spread-out two || why+="; not all tasks run"
report distributed "${why:+$(wrong "$why" one two)}"
kill "${pid[two]}"

# An exactly-once source (KIP-618) reads a growing file. Its worker is killed in a transaction,
# together with the leader of its topic, and the other worker takes over.
worker group.id=connect-once exactly.once.source.support=enabled {config,offset,status}.storage.replication.factor=3 \
  config.storage.topic=connect-once-configs offset.storage.topic=connect-once-offsets offset.storage.partitions=5 \
  status.storage.topic=connect-once-status scheduled.rebalance.max.delay.ms=1000 >"$work/once.properties"
start left connect-distributed "$work/once.properties"
start right connect-distributed "$work/once.properties"
feed() {
  local line=0
  while :; do
    echo $((++line))
    sleep 0.05
  done
}
read_topic() { # ISOLATION: follows the topic into $work/ISOLATION
  "$here/kafka-tool" console-consumer --bootstrap-server "$BOOTSTRAP" --topic connect-once --partition 0 \
    --offset earliest --isolation-level "$1" >"$work/$1" 2>"$work/$1.log" &
  pid[$1]=$!
}
count() { # NAME: of a file
  wc -l <"$work/$1"
}
committed() { # LINE
  grep -qx "$1" "$work/read_committed"
}
stop_in_transaction() { # WORKER: leaves it stopped only if it has an open transaction in the topic
  kill -STOP "${pid[$1]}"
  tool transactions describe-producers --topic connect-once --partition 0 |
    awk 'NR > 1 && $NF ~ /^[0-9]+$/ { open = 1 } END { exit !open }' && return
  kill -CONT "${pid[$1]}"
  return 1
}
exactly_once_source() { # sets $why
  local owner=left address leader
  why="no connector"
  within 180 create left once Source "file=$work/once-in" topic=connect-once exactly.once.support=required \
    transaction.boundary=interval transaction.boundary.interval.ms=5000 || return
  why="no committed output"
  within 120 committed 100 && within 60 running once left && within 60 running once right || return
  address=$(curl -sS -m 20 "$(url left)connectors/once/status" |
    python3 -c 'import json, sys; print(json.load(sys.stdin)["tasks"][0]["worker_id"])')
  [ "$(url left)" = "http://$address/" ] || owner=right
  leader=$(tool topics --describe --topic connect-once | sed -n 's/.*Leader: \([0-9]*\).*/\1/p')
  why="no open transaction"
  within 60 stop_in_transaction "$owner" || return
  kill -KILL "${pid[$owner]}"
  node kill "$leader"
  why=
  within 120 committed $(($(count once-in) + 100)) || why="no committed output after the kill"
  node start "$leader"
  [ -z "$why" ] || return
  local lines aborted
  lines=$(count once-in)
  within 60 committed "$lines" || why="no committed output after the broker's restart; "
  why+=$(head -n "$lines" "$work/read_committed" | diff - <(seq "$lines") | head -n 5)
  aborted=$(sort "$work/read_uncommitted" | uniq -d | wc -l)
  echo "exactly-once source: $lines committed and $aborted aborted lines"
  [ "$aborted" -gt 0 ] || why+="the kill aborted no output"
}
tool topics --create --topic connect-once --partitions 1 --replication-factor 3 >"$work/topics" 2>&1
feed >"$work/once-in" &
pid[feed]=$!
read_topic read_committed
read_topic read_uncommitted
exactly_once_source
report exactly-once-source "${why:+$(wrong "$why" left right)}"
for name in left right feed read_committed read_uncommitted; do kill -KILL "${pid[$name]}" 2>/dev/null; done

# A topic is copied under another name, with its config; here to the cluster that it came from.
cat >"$work/mirror.properties" <<END
clusters=here, there
here.bootstrap.servers=$BOOTSTRAP
there.bootstrap.servers=$BOOTSTRAP
here->there.enabled=true
here->there.topics=connect-(lines|spread)
refresh.topics.interval.seconds=2
replication.factor=3
plugin.discovery=service_load
checkpoints.topic.replication.factor=3
heartbeats.topic.replication.factor=3
offset-syncs.topic.replication.factor=3
offset.storage.replication.factor=3
status.storage.replication.factor=3
config.storage.replication.factor=3
END
start mirror connect-mirror-maker "$work/mirror.properties"
copied() {
  tool get-offsets --topic 'here\.connect-.*|connect-(lines|spread)' >"$work/ends" 2>&1
  awk -F: '/^here\./ { sub("here.", ""); copy[$1 ":" $2] = $3; n++; next } /^connect/ { all[$1 ":" $2] = $3 } END { for (p in all) if (all[p] != copy[p]) exit 1; exit n == 0 }' "$work/ends"
}
why=
within 180 copied || why=$(wrong "not all is copied: $(tr '\n' ' ' <"$work/ends")" mirror)
report mirror-maker "$why"
kill "${pid[mirror]}"

# Trogdor writes records and reads them back.
echo '{"platform": "org.apache.kafka.trogdor.basic.BasicPlatform", "nodes": {"node0": {"hostname": "localhost", "trogdor.agent.port": 0}}}' >"$work/agent.json"
cat >"$work/task.json" <<END
{"class": "org.apache.kafka.trogdor.workload.RoundTripWorkloadSpec", "durationMs": 60000, "clientNode": "node0", "bootstrapServers": "$BOOTSTRAP",
 "targetMessagesPerSec": 1000, "maxMessages": 1000, "activeTopics": {"connect-trogdor": {"numPartitions": 3, "replicationFactor": 3}}}
END
why=
timeout 60 "$here/kafka-tool" trogdor --agent.config "$work/agent.json" --node-name node0 --exec "$work/task.json" >"$work/trogdor" 2>&1
[ $? = 0 ] && said trogdor '"totalReceived" : 1000' || why=$(tail -n 5 "$work/trogdor")
report trogdor "$why"
exit 0
