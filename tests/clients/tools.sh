#!/usr/bin/env bash
# Kafka's own command-line tools. Started by ./run: BOOTSTRAP, KILL_NODE, START_NODE and SCRATCH are set.
set -uo pipefail
here=$(cd "$(dirname "$0")" && pwd)
work=$SCRATCH/tools
mkdir -p "$work"
. "$here/checks.sh"

tool topics --create --topic tools-text --partitions 3 --replication-factor 3 >"$work/create" 2>&1
expect create "Created topic tools-text." "$work/create"

tool topics --describe --topic tools-text >"$work/describe" 2>&1 &
tool topics --list >"$work/list" 2>&1 &
tool topics --create --topic tools-text --partitions 3 >"$work/exists" 2>&1 &
wait
why=
grep -q 'Topic: tools-text.*PartitionCount: 3.*ReplicationFactor: 3' "$work/describe" || why+="no line of the topic; "
[ "$(grep -cE 'Partition: [0-2].Leader: [1-3].Replicas: [1-3],[1-3],[1-3].Isr: [1-3],[1-3],[1-3]' "$work/describe")" = 3 ] || why+="not three partitions in sync; "
report describe "${why:+$why$(cat "$work/describe")}"
expect list tools-text "$work/list"
expect topic-exists TopicExistsException "$work/exists"

tool topics --create --topic 'tools text?' --partitions 1 >"$work/name" 2>&1 &
tool topics --create --topic tools-four --partitions 1 --replication-factor 4 >"$work/four" 2>&1 &
tool topics --describe --topic tools-no-such-topic >"$work/unknown" 2>&1 &
wait
expect illegal-name InvalidTopicException "$work/name"
expect rf-above-brokers InvalidReplicationFactorException "$work/four"
expect unknown-topic "does not exist as expected" "$work/unknown"

# headers, key and value of each line; NULL stands for null
awk 'BEGIN { for (i = 0; i < 300; i++) printf "h:%d,g:x\t%s\t%s\n", i, i % 5 ? "key-" i % 5 : "NULL", i % 7 ? "value-" i : "NULL" }' >"$work/sent"
tool console-producer --topic tools-text --reader-property parse.headers=true --reader-property parse.key=true --reader-property null.marker=NULL \
  --command-property acks=all --command-property compression.type=lz4 <"$work/sent" >"$work/produce" 2>&1
produced=$?
tool console-consumer --topic tools-text --group tools --from-beginning --max-messages 300 --timeout-ms 30000 \
  --formatter-property print.headers=true --formatter-property print.key=true --formatter-property null.literal=NULL >"$work/got" 2>"$work/consume"
why=
[ $produced = 0 ] || why+="producing: $(tail -n 3 "$work/produce"); "
cmp -s <(sort "$work/sent") <(sort "$work/got") || why+="sent and received differ: $(diff <(sort "$work/sent") <(sort "$work/got") | head -n 4) $(tail -n 3 "$work/consume"); "
# One partition of a key keeps its order.
for k in 1 2 3 4; do cmp -s <(grep -P "\tkey-$k\t" "$work/sent") <(grep -P "\tkey-$k\t" "$work/got") || why+="key-$k out of order; "; done
report console "$why"

tool consumer-groups --list >"$work/groups" 2>&1 &
tool groups --list >"$work/types" 2>&1 &
tool consumer-groups --describe --group tools >"$work/group" 2>&1 &
tool get-offsets --topic tools-text >"$work/ends" 2>&1 &
wait
expect groups-list tools "$work/groups"
why=
grep -qE '^tools +Classic +consumer *$' "$work/types" || why=$(cat "$work/types")
report groups-types "$why"
why=
[ "$(awk '$1 == "tools" && $2 == "tools-text" && $6 == 0 { n += $4 } END { print n + 0 }' "$work/group")" = 300 ] || why="committed offsets do not add up to 300 without lag: $(cat "$work/group")"
report groups-describe "$why"
why=
[ "$(awk -F: '$1 == "tools-text" { n += $3 } END { print n + 0 }' "$work/ends")" = 300 ] || why="end offsets do not add up to 300: $(cat "$work/ends")"
report get-offsets "$why"

# The tools that write and read records of their own, and tell what became of them.
tool topics --create --topic tools-perf --partitions 3 --replication-factor 3 >"$work/create" 2>&1 &
tool topics --create --topic tools-verify --partitions 3 --replication-factor 3 >"$work/create" 2>&1 &
wait
tool producer-perf-test --topic tools-perf --num-records 20000 --record-size 100 --throughput -1 --command-property acks=all >"$work/fast" 2>&1 &
tool verifiable-producer --topic tools-verify --max-messages 1000 --repeating-keys 10 >"$work/verifiable" 2>&1 &
wait
tool consumer-perf-test --topic tools-perf --group tools-perf --num-records 20000 --timeout 30000 >"$work/read" 2>&1 &
tool verifiable-consumer --topic tools-verify --group-id tools-verify --max-messages 1000 --verbose >"$work/verified" 2>&1 &
tool get-offsets --topic-partitions tools-perf:0-3,tools-verify >"$work/ends" 2>&1 &
timeout 60 "$here/kafka-tool" e2e-latency "$BOOTSTRAP" tools-latency 200 all 100 >"$work/latency" 2>&1 &
wait
ends() { # TOPIC: the sum
  awk -F: -v topic="$1" '$1 == topic { n += $3 } END { print n + 0 }' "$work/ends"
}
why=
grep -q '^20000 records sent' "$work/fast" || why+="not 20000 records sent; "
[ "$(ends tools-perf)" = 20000 ] || why+="end offsets add up to $(ends tools-perf); "
report producer-perf-test "${why:+$why$(tail -n 3 "$work/fast")}"
# Each record is waited for, and compared with what was sent.
expect e2e-latency "Percentiles: 50th" "$work/latency"
# data.consumed.in.nMsg
report consumer-perf-test "$(awk -F, '/^[0-9]/ { n = $5 + 0 } END { if (n != 20000) print "read " n ": " $0 }' "$work/read")"
why=
grep -q '"name":"tool_data","sent":1000,"acked":1000' "$work/verifiable" || why+="not 1000 records acknowledged; "
[ "$(ends tools-verify)" = 1000 ] || why+="end offsets add up to $(ends tools-verify); "
report verifiable-producer "${why:+$why$(tail -n 3 "$work/verifiable")}"
# Each record, as the one tool wrote and the other read it.
records() { # FILE EVENT
  awk -v event="\"$2\"" 'function field(name) { match($0, "\"" name "\":\"?[0-9]+"); return substr($0, RSTART, RLENGTH) }
    index($0, event) { print field("partition"), field("offset"), field("key"), field("value") }' "$work/$1" | sort
}
why=
cmp -s <(records verifiable producer_send_success) <(records verified record_data) ||
  why+="sent and received differ: $(diff <(records verifiable producer_send_success) <(records verified record_data) | head -n 4); "
grep -q '"offsets_committed".*"success":true' "$work/verified" || why+="no offset is committed; "
report verifiable-consumer "${why:+$why$(tail -n 3 "$work/verified")}"

# A group with a member, and two without: their offsets move, and they go.
groups() { # FILE ARGS
  local file=$work/$1
  shift
  tool consumer-groups "$@" >"$file" 2>&1
}
"$here/kafka-tool" console-consumer --bootstrap-server "$BOOTSTRAP" --topic tools-text --group tools >"$work/member" 2>&1 &
member=$!
groups earliest --reset-offsets --group tools-verify --topic tools-verify --to-earliest --execute &
earliest=$!
groups dry --reset-offsets --group tools-perf --all-topics --to-earliest --dry-run
wait $earliest
for _ in $(seq 20); do
  groups members --describe --group tools --members --verbose
  grep -q 'tools-text:0,1,2' "$work/members" && break
done
groups state --describe --group tools --state &
state=$!
groups occupied --delete --group tools &
occupied=$!
groups shifted --reset-offsets --group tools-perf --all-topics --shift-by -10 --execute
wait $state $occupied
kill $member
groups moved --describe --group tools-perf --group tools-verify
groups gone --delete --group tools-perf --group tools-verify
wait $member
expect groups-members 'tools-text:0,1,2' "$work/members"
why=
grep -qE '^tools .* range +Stable +1 *$' "$work/state" || why=$(cat "$work/state")
report groups-state "$why"
expect groups-delete-occupied GroupNotEmptyException "$work/occupied"
offsets() { # FILE GROUP: the sum, of three partitions
  awk -v group="$2" '$1 == group { n += $4; seen++ } END { print seen == 3 ? n : seen + 0 " partitions" }' "$work/$1"
}
why=
[ "$(offsets dry tools-perf)" = 0 ] || why+="to the earliest, as a plan: $(cat "$work/dry"); "
# They go back from the end: the plan was not carried out.
[ "$(offsets shifted tools-perf)" = 19970 ] && [ "$(offsets moved tools-perf)" = 19970 ] || why+="back by 10 in each partition: $(cat "$work/shifted"); "
[ "$(offsets earliest tools-verify)" = 0 ] && [ "$(offsets moved tools-verify)" = 0 ] || why+="to the earliest: $(cat "$work/earliest"); "
report groups-reset-offsets "${why:+$why$(cat "$work/moved")}"

echo '{"partitions": [{"topic": "tools-text", "partition": 0, "offset": -1}], "version": 1}' >"$work/offsets.json"
tool delete-records --offset-json-file "$work/offsets.json" >"$work/deleted" 2>&1 &
tool consumer-groups --delete-offsets --group tools --topic tools-text:1 >"$work/forgotten" 2>&1 &
tool topics --alter --topic tools-text --partitions 4 >"$work/grown" 2>&1 &
groups left --list &
wait
why=
grep -q 'was successful' "$work/gone" || why="$(cat "$work/gone"); "
grep -qx tools "$work/left" && ! grep -qE '^tools-(perf|verify)$' "$work/left" || why+="left: $(cat "$work/left")"
report groups-delete "$why"
tool log-dirs --describe --topic-list tools-text >"$work/dirs" 2>&1
expect delete-records "low_watermark: $(awk -F: '$1 == "tools-text" && $2 == 0 { print $3 }' "$work/ends")" "$work/deleted"
expect delete-offsets "deleting offsets from group tools" "$work/forgotten"
why=
[ "$(grep -o '"partition":"tools-text-3"' "$work/dirs" | wc -l)" = 3 ] || why+="the new partition is not on three nodes; "
[ "$(grep -o '"partition":"tools-text-0","size":0' "$work/dirs" | wc -l)" = 3 ] || why+="partition 0 is not empty on three nodes; "
report log-dirs "${why:+$why$(cat "$work/grown" "$work/dirs")}"

tool topics --create --topic tools-doomed --partitions 1 >"$work/doomed" 2>&1
tool topics --delete --topic tools-doomed >>"$work/doomed" 2>&1
tool topics --list >"$work/list" 2>&1
why=
grep -qx tools-doomed "$work/list" && why="still listed: $(cat "$work/doomed")"
grep -qx tools-text "$work/list" || why+="tools-text is not listed: $(cat "$work/list" "$work/doomed")"
report delete "$why"

# Replicas move, copied at a rate that --verify takes away again.
move() { # FILE ARGS
  local file=$work/$1
  shift
  tool reassign-partitions "$@" >"$file" 2>&1
}
tool topics --create --topic tools-move --replica-assignment 1:2,2:3 >"$work/create" 2>&1
seq 1000 | tool console-producer --topic tools-move --command-property acks=all >"$work/produce" 2>&1
echo '{"topics": [{"topic": "tools-move"}], "version": 1}' >"$work/topics.json"
echo '{"version": 1, "partitions": [{"topic": "tools-move", "partition": 0, "replicas": [3, 1]}, {"topic": "tools-move", "partition": 1, "replicas": [1]}]}' >"$work/move.json"
echo '{"version": 1, "partitions": [{"topic": "tools-move", "partition": 0, "replicas": [3, 9]}]}' >"$work/nobody.json"
move plan --generate --topics-to-move-json-file "$work/topics.json" --broker-list 1,3 &
move nobody --execute --reassignment-json-file "$work/nobody.json" &
move cancel --cancel --reassignment-json-file "$work/move.json" &
wait
expect reassign-generate 'Proposed partition reassignment configuration' "$work/plan"
expect reassign-unknown-broker 'Unknown broker id 9' "$work/nobody"
expect reassign-nothing-to-cancel 'None of the specified partition moves are active' "$work/cancel"
move execute --execute --throttle 10000000 --reassignment-json-file "$work/move.json"
expect reassign-execute 'Successfully started partition reassignments for tools-move-0,tools-move-1' "$work/execute"
for _ in $(seq 20); do
  move verify --verify --reassignment-json-file "$work/move.json"
  [ "$(grep -c 'is completed' "$work/verify")" != 2 ] || break
done
move list --list &
tool topics --describe --topic tools-move >"$work/describe" 2>&1 &
tool configs --describe --entity-type topics --entity-name tools-move >"$work/throttles" 2>&1 &
tool get-offsets --topic tools-move >"$work/ends" 2>&1 &
wait
why=
grep -qP 'Partition: 0\tLeader: [13]\tReplicas: 3,1\tIsr: (3,1|1,3)' "$work/describe" || why+="partition 0 is not on 3 and 1; "
grep -qP 'Partition: 1\tLeader: 1\tReplicas: 1\tIsr: 1\b(?!,)' "$work/describe" || why+="partition 1 is not on 1 alone; "
grep -q throttled "$work/throttles" && why+="throttles are left: $(cat "$work/throttles"); "
[ "$(awk -F: '$1 == "tools-move" { n += $3 } END { print n + 0 }' "$work/ends")" = 1000 ] || why+="not 1000 records: $(cat "$work/ends"); "
report reassign "${why:+$why$(cat "$work/verify" "$work/describe")}"
expect reassign-nothing-to-list 'No partition reassignments found.' "$work/list"

# A throttled plan for __consumer_offsets that names a log directory. It only reorders replicas.
directory=$(grep -oP '"broker":1,"logDirs":.*?"logDir":\K"[^"]*"' "$work/dirs")
echo '{"version": 1, "partitions": [{"topic": "__consumer_offsets", "partition": 0, "replicas": [1, 3, 2],
  "log_dirs": ['"$directory"', "any", "any"]}]}' >"$work/internal.json"
move execute --execute --throttle 10000000 --reassignment-json-file "$work/internal.json"
expect reassign-log-dirs 'Successfully started moving log directory' "$work/execute"
why=
move verify --verify --reassignment-json-file "$work/internal.json" || why+="--verify failed; "
grep -q 'Clearing topic-level throttles on topic __consumer_offsets' "$work/verify" || why+="not completed; "
report reassign-offsets-topic "${why:+$why$(cat "$work/verify")}"

# A move that would take hours, of more than a few fetches bring, is listed and called off.
tool topics --create --topic tools-slow --replica-assignment 1:2 >"$work/create" 2>&1
tool producer-perf-test --topic tools-slow --num-records 100 --record-size 100000 --throughput -1 --command-property acks=all >"$work/produce" 2>&1
echo '{"version": 1, "partitions": [{"topic": "tools-slow", "partition": 0, "replicas": [1, 3]}]}' >"$work/slow.json"
move execute --execute --throttle 1000 --reassignment-json-file "$work/slow.json"
move list --list &
move verify --verify --reassignment-json-file "$work/slow.json" &
wait
expect reassign-list 'tools-slow-0: replicas: 1,3,2. adding: 3. removing: 2.' "$work/list"
expect reassign-in-progress 'tools-slow-0 is still in progress' "$work/verify"
move cancel --cancel --reassignment-json-file "$work/slow.json"
tool topics --describe --topic tools-slow >"$work/describe" 2>&1
why=
grep -q 'Successfully cancelled partition reassignment for: tools-slow-0' "$work/cancel" || why+="not cancelled; "
grep -qP 'Replicas: 1,2\tIsr: (1,2|2,1)\b(?!,)' "$work/describe" || why+="not on 1 and 2 again; "
grep -qE 'throttled|Adding' "$work/describe" && why+="something of the move is left; "
report reassign-cancel "${why:+$why$(cat "$work/execute" "$work/cancel" "$work/describe")}"

# Elections. Nodes 1 and 3 die in turn, so that the one replica of tools-stale that is left misses what the other took alone.
elect() { # FILE ARGS
  local file=$work/$1
  shift
  tool leader-election "$@" >"$file" 2>&1
}
wait_for() { # TOPIC PATTERN: of a line of its description
  local try
  for try in $(seq 30); do
    tool topics --describe --topic "$1" >"$work/wait" 2>&1
    grep -qE "$2" "$work/wait" && return
  done
  report "elect-$1" "never \"$2\": $(cat "$work/wait")"
}
tool topics --create --topic tools-elect --replica-assignment 3:1:2,1:2:3 >"$work/create" 2>&1 &
tool topics --create --topic tools-lonely --replica-assignment 3 >"$work/create" 2>&1 &
tool topics --create --topic tools-stale --replica-assignment 3:1 --config min.insync.replicas=1 >"$work/create" 2>&1 &
wait
wait_for tools-stale 'Leader: 3.*Isr: (3,1|1,3)'
node kill 1
wait_for tools-stale 'Leader: 3.*Isr: 3\b[^,]'
echo late | tool console-producer --topic tools-stale --command-property acks=all >"$work/late" 2>&1
node kill 3
node start 1
wait_for tools-stale 'Leader: none'
echo '{"partitions": [{"topic": "tools-elect", "partition": 1}]}' >"$work/partitions.json"
elect preferred --election-type preferred --topic tools-elect --partition 0
expect elect-preferred-away PreferredLeaderNotAvailable "$work/preferred"
elect file --election-type unclean --path-to-json-file "$work/partitions.json"
expect elect-file "Valid replica already elected for partitions tools-elect-1" "$work/file"
elect lonely --election-type unclean --topic tools-lonely --partition 0
expect elect-nobody EligibleLeadersNotAvailable "$work/lonely"
elect missing --election-type preferred --topic tools-no-such-topic --partition 0
expect elect-unknown UnknownTopicOrPartition "$work/missing"
elect unclean --election-type unclean --topic tools-stale --partition 0
expect elect-unclean "Successfully completed leader election (UNCLEAN) for partitions tools-stale-0" "$work/unclean"
elect all --election-type unclean --all-topic-partitions
why=
grep -q 'partition: tools-lonely-0.*EligibleLeadersNotAvailable' "$work/all" || why+="nothing of tools-lonely; "
grep -q 'tools-stale-0\|tools-elect' "$work/all" && why+="something of those that are well; "
report elect-all-unclean "${why:+$why$(cat "$work/all")}"
node start 3
wait_for tools-elect 'Partition: 0.*Isr: [1-3],[1-3],[1-3]'
elect back --election-type preferred --all-topic-partitions
elected=$?
tool topics --describe --topic tools-elect >"$work/describe" 2>&1
why=
[ "$elected" = 0 ] || why+="status $elected; "
grep -qE 'Partition: 0.Leader: 3' "$work/describe" || why+="partition 0 is not led by node 3; "
report elect-all-preferred "${why:+$why$(cat "$work/back" "$work/describe")}"
# KafkaJS cannot start while any partition is offline, so later checks need replicas of every topic.
tool topics --delete --topic 'tools-(latency|lonely|move)' >"$work/delete" 2>&1
exit 0
