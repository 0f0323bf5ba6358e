package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// refusals are bad requests, each with the errors that Apache Kafka has anywhere in its answer; "" is none.
//
// A request is the values of its fields in kmsg's order, as JSON; a struct is a list, too, and what is left off has its default. Node 1 is asked, or
// the group's coordinator. The topic "bad" has partitions on nodes 1 2, 2 3 and 2 1, and one record in the first, which the group "bad" has
// committed. Nothing is called "no", and there is no node 9.
var refusals = map[kmsg.Key][]struct{ request, errors string }{
	kmsg.CreateTopics: { // topics: name, partitions, replicas, assignment, configs
		{`[["bad", 1, 1]]`, "TOPIC_ALREADY_EXISTS"},
		{`[["", 1, 1]]`, "INVALID_TOPIC_EXCEPTION"},
		{`[["..", 1, 1]]`, "INVALID_TOPIC_EXCEPTION"},
		{`[["` + strings.Repeat("n", 250) + `", 1, 1]]`, "INVALID_TOPIC_EXCEPTION"},
		{`[["__cluster_metadata", 1, 1]]`, "INVALID_REQUEST"},
		{`[["no", 1, 1], ["no", 1, 1]]`, "INVALID_REQUEST"},
		{`[["no", -2, 1]]`, "INVALID_PARTITIONS"},
		{`[["no", 2147483647, 1]]`, "POLICY_VIOLATION"},
		{`[["no", 1, 0]]`, "INVALID_REPLICATION_FACTOR"},
		{`[["no", 1, 32767]]`, "INVALID_REPLICATION_FACTOR"},
		{`[["no", 1, 1, [[0, [1]]]]]`, "INVALID_REQUEST"},
		{`[["no", -1, -1, [[0, [9]]]]]`, "INVALID_REPLICA_ASSIGNMENT"},
		{`[["no", -1, -1, [[0, []]]]]`, "INVALID_REPLICA_ASSIGNMENT"},
		{`[["no", -1, -1, [[0, [1, 1]]]]]`, "INVALID_REPLICA_ASSIGNMENT"},
		{`[["no", -1, -1, [[1, [1]]]]]`, "INVALID_REPLICA_ASSIGNMENT"},
		{`[["no", -1, -1, [[0, [1]], [0, [2]]]]]`, "INVALID_REPLICA_ASSIGNMENT"},
		{`[["no", -1, -1, [[0, [1]], [1, [1, 2]]]]]`, "INVALID_REPLICA_ASSIGNMENT"},
		{`[["no", 1, 1, [], [["no", "1"]]]]`, "INVALID_CONFIG"},
		{`[["no", 1, 1, [], [["retention.ms", null]]]]`, "INVALID_CONFIG"},
	},
	kmsg.DeleteTopics: { // names of old versions; topics: name, id
		{`[], [["no"]]`, "UNKNOWN_TOPIC_OR_PARTITION"},
		{`[], [["n o"]]`, "UNKNOWN_TOPIC_OR_PARTITION"},
		{`[], [[null, [7]]]`, "UNKNOWN_TOPIC_ID"},
		{`[], [[null]]`, "INVALID_REQUEST"},
		{`[], [["no", [7]]]`, "INVALID_REQUEST"},
		{`[], [["no"], ["no"]]`, "INVALID_REQUEST"},
		{`[], [[null, [7]], [null, [7]]]`, "INVALID_REQUEST"},
	},
	kmsg.CreatePartitions: { // topics: name, count, replicas of each new one
		{`[["no", 4]]`, "UNKNOWN_TOPIC_OR_PARTITION"},
		{`[["bad", 3]]`, "INVALID_PARTITIONS"},
		{`[["bad", -1]]`, "INVALID_PARTITIONS"},
		{`[["bad", 4], ["bad", 5]]`, "INVALID_REQUEST"},
		{`[["bad", 4, []]]`, "INVALID_REPLICA_ASSIGNMENT"},
		{`[["bad", 5, [[[1, 2]]]]]`, "INVALID_REPLICA_ASSIGNMENT"},
		{`[["bad", 4, [[[1]]]]]`, "INVALID_REPLICA_ASSIGNMENT"},
		{`[["bad", 4, [[[1, 1]]]]]`, "INVALID_REPLICA_ASSIGNMENT"},
		{`[["bad", 5, [[[1, 2]], [[1, 9]]]]]`, "INVALID_REPLICA_ASSIGNMENT"},
	},
	kmsg.DeleteRecords: { // topics: name, partitions: number, offset
		{`[["no", [[0, 0]]]]`, "UNKNOWN_TOPIC_OR_PARTITION"},
		{`[["bad", [[3, 0]]]]`, "UNKNOWN_TOPIC_OR_PARTITION"},
		{`[["bad", [[-1, 0]]]]`, "UNKNOWN_TOPIC_OR_PARTITION"},
		{`[["bad", [[0, 2]]]]`, "OFFSET_OUT_OF_RANGE"},
		{`[["bad", [[0, -2]]]]`, "OFFSET_OUT_OF_RANGE"},
		{`[["bad", [[1, 0]]]]`, "NOT_LEADER_FOR_PARTITION"},
		{`[["bad", [[2, 0]]]]`, "NOT_LEADER_FOR_PARTITION"},
	},
	kmsg.DescribeConfigs: { // resources: type (2 topic, 4 broker, 16 clients' metrics, 32 group), name, configs
		{`[[2, "no"]]`, "UNKNOWN_TOPIC_OR_PARTITION"},
		{`[[2, "n o"]]`, "INVALID_TOPIC_EXCEPTION"},
		{`[[2, "bad", ["no"]]]`, ""},
		{`[[4, "9"]]`, "INVALID_REQUEST"},
		{`[[4, "no"]]`, "INVALID_REQUEST"},
		{`[[16, ""]]`, "INVALID_REQUEST"},
		{`[[32, ""]]`, "INVALID_REQUEST"},
		{`[[99, "bad"]]`, "INVALID_REQUEST"},
	},
	kmsg.AlterConfigs: { // resources: type, name, configs: name, value
		{`[[2, "no", [["retention.ms", "1"]]]]`, "UNKNOWN_TOPIC_OR_PARTITION"},
		{`[[2, "bad", [["retention.ms", "1"], ["no", "1"]]]]`, "INVALID_CONFIG"},
		{`[[2, "bad", [["retention.ms", "soon"]]]]`, "INVALID_CONFIG"},
		{`[[2, "bad", [["retention.ms", null]]]]`, "INVALID_REQUEST"},
		{`[[2, "bad", [["retention.ms", "1"], ["retention.ms", "2"]]]]`, "INVALID_REQUEST"},
		{`[[4, "9"]]`, "INVALID_REQUEST"},
		{`[[4, "1", [["node.id", "9"]]]]`, "INVALID_REQUEST"},
		{`[[99, "bad"]]`, "INVALID_REQUEST"},
	},
	kmsg.IncrementalAlterConfigs: { // resources: type, name, configs: name, operation (0 set, 1 delete, 2 append), value
		{`[[2, "no", [["retention.ms", 0, "1"]]]]`, "UNKNOWN_TOPIC_OR_PARTITION"},
		{`[[2, "n o", [["retention.ms", 0, "1"]]]]`, "INVALID_TOPIC_EXCEPTION"},
		{`[[2, "", [["retention.ms", 0, "1"]]]]`, "INVALID_REQUEST"},
		{`[[2, "bad", [["retention.ms", 0, "1"], ["no", 0, "1"]]]]`, "INVALID_CONFIG"},
		{`[[2, "bad", [["no", 1]]]]`, ""},
		{`[[2, "bad", [["retention.ms", 0, "-2"]]]]`, "INVALID_CONFIG"},
		{`[[2, "bad", [["retention.ms", 0, "9223372036854775808"]]]]`, "INVALID_CONFIG"},
		{`[[2, "bad", [["retention.ms", 0, null]]]]`, "INVALID_REQUEST"},
		{`[[2, "bad", [["retention.ms", 2, "1"]]]]`, "INVALID_CONFIG"},
		{`[[2, "bad", [["retention.ms", 9, "1"]]]]`, "INVALID_REQUEST"}, // Kafka: UNKNOWN_SERVER_ERROR
		{`[[2, "bad", [["cleanup.policy", 2, "no"]]]]`, "INVALID_CONFIG"},
		{`[[2, "bad", [["retention.ms", 0, "1"], ["retention.ms", 1]]]]`, "INVALID_REQUEST"},
		{`[[2, "bad"], [2, "bad"]]`, "INVALID_REQUEST"},
		{`[[4, "no"]]`, "INVALID_REQUEST"},
		{`[[4, "1", [["node.id", 0, "9"]]]]`, "INVALID_REQUEST"},
		{`[[4, "", [["log.retention.ms", 0, "soon"]]]]`, "INVALID_REQUEST"},
		{`[[16, "no", [["no", 0, "1"]]]]`, "INVALID_REQUEST"},
		{`[[16, "no", [["interval.ms", 0, "1"]]]]`, "INVALID_REQUEST"},
		{`[[32, "bad", [["no", 0, "1"]]]]`, "INVALID_CONFIG"},
		{`[[32, "", [["consumer.session.timeout.ms", 0, "50000"]]]]`, "INVALID_REQUEST"},
		{`[[99, "bad"]]`, "INVALID_REQUEST"},
	},
	kmsg.ListConfigResources: { // types
		{`[2, 99]`, "UNSUPPORTED_VERSION"},
	},
	kmsg.DescribeLogDirs: { // topics: name, partitions
		{`[["no", [0]], ["bad", [-1, 3]]]`, ""},
	},
	kmsg.DescribeQuorum: { // topics: name, partitions
		{`[]`, ""},
		{`[["bad", [[0]]]]`, "UNKNOWN_TOPIC_OR_PARTITION"},
		{`[["__cluster_metadata", [[1]]]]`, "UNKNOWN_TOPIC_OR_PARTITION"},
		{`[["__cluster_metadata", [[0], [0]]]]`, "UNKNOWN_TOPIC_OR_PARTITION"},
	},
	kmsg.DescribeCluster: { // with operations, type of endpoints (2 controllers)
		{`false, 2`, "MISMATCHED_ENDPOINT_TYPE"},
		{`false, 9`, "UNSUPPORTED_ENDPOINT_TYPE"},
	},
	kmsg.DescribeTopicPartitions: { // topics, limit, cursor: topic, partition
		{`[["no"]]`, "UNKNOWN_TOPIC_OR_PARTITION"},
		{`[["n o"]]`, "INVALID_TOPIC_EXCEPTION"},
		{`[["bad"]], -1`, ""},
		{`[["bad"]], 10, ["no", 0]`, "INVALID_REQUEST"},
		{`[["bad"]], 10, ["bad", -1]`, "INVALID_REQUEST"},
		{`[["bad"]], 10, ["bad", 2147483647]`, ""},
	},
	kmsg.ElectLeaders: { // type (0 preferred, 1 unclean), topics: name, partitions
		{`0, [["no", [0]]]`, "UNKNOWN_TOPIC_OR_PARTITION"},
		{`0, [["bad", [3]]]`, "UNKNOWN_TOPIC_OR_PARTITION"},
		{`0, [["bad", [0, 0]]]`, "ELECTION_NOT_NEEDED"},
		{`1, [["bad", [0]]]`, "ELECTION_NOT_NEEDED"},
		{`9, [["bad", [0]]]`, "INVALID_REQUEST"},
	},
	kmsg.AlterPartitionAssignments: { // time-out, whether the number of replicas may change, topics: name, partitions: number, replicas
		{`15000, true, [["no", [[0, [1]]]]]`, "UNKNOWN_TOPIC_OR_PARTITION"},
		{`15000, true, [["bad", [[3, [1]]]]]`, "UNKNOWN_TOPIC_OR_PARTITION"},
		{`15000, true, [["bad", [[0, []]]]]`, "INVALID_REPLICA_ASSIGNMENT"},
		{`15000, true, [["bad", [[0, [1, 1]]]]]`, "INVALID_REPLICA_ASSIGNMENT"},
		{`15000, true, [["bad", [[0, [1, 9]]]]]`, "INVALID_REPLICA_ASSIGNMENT"},
		{`15000, true, [["bad", [[0, [-1]]]]]`, "INVALID_REPLICA_ASSIGNMENT"},
		{`15000, true, [["bad", [[0, null]]]]`, "NO_REASSIGNMENT_IN_PROGRESS"},
		{`15000, false, [["bad", [[0, [1]]]]]`, "INVALID_REPLICATION_FACTOR"},
	},
	kmsg.ListPartitionReassignments: { // time-out, topics: name, partitions
		{`15000, [["no", [0]], ["bad", [-1, 3]]]`, ""},
	},
	kmsg.OffsetForLeaderEpoch: { // replica, topics: name, partitions: number, current epoch, epoch
		{`-1, [["no", [[0]]]]`, "UNKNOWN_TOPIC_OR_PARTITION"},
		{`-1, [["bad", [[3]]]]`, "UNKNOWN_TOPIC_OR_PARTITION"},
		{`-1, [["bad", [[1]]]]`, "NOT_LEADER_FOR_PARTITION"},
		{`-1, [["bad", [[2]]]]`, "NOT_LEADER_FOR_PARTITION"},
		{`-1, [["bad", [[0, 99]]]]`, "UNKNOWN_LEADER_EPOCH"},
		{`-1, [["bad", [[0, -2]]]]`, "FENCED_LEADER_EPOCH"},
		{`-1, [["bad", [[0, -1, 99]]]]`, ""},
	},
	kmsg.OffsetDelete: { // group, topics: name, partitions
		{`"no", [["bad", [[0]]]]`, "GROUP_ID_NOT_FOUND"},
		{`"", [["bad", [[0]]]]`, "INVALID_GROUP_ID"},
		{`"bad", [["no", [[0]]]]`, "UNKNOWN_TOPIC_OR_PARTITION"},
		{`"bad", [["bad", [[-1]]]]`, "UNKNOWN_TOPIC_OR_PARTITION"},
	},
	kmsg.DescribeGroups: {
		{`["no"]`, "GROUP_ID_NOT_FOUND"},
		{`[""]`, "GROUP_ID_NOT_FOUND"},
	},
	kmsg.ListGroups: { // states, types
		{`["no"], ["no"]`, ""},
	},
	kmsg.DeleteGroups: {
		{`["no", "no"]`, "GROUP_ID_NOT_FOUND"},
		{`[""]`, "GROUP_ID_NOT_FOUND"},
	},
	kmsg.UnregisterBroker: {
		{`9`, "BROKER_ID_NOT_REGISTERED"},
		{`-1`, "BROKER_ID_NOT_REGISTERED"},
	},
	kmsg.UpdateFeatures: { // time-out, features: name, level, a flag of version 0, direction (1 up, 2 down)
		{`15000, [["no", 1, false, 1]]`, "INVALID_UPDATE_VERSION"},
		{`15000, [["", 1, false, 1]]`, "INVALID_UPDATE_VERSION"},
		{`15000, [["no", 1, false, 1], ["no", 1, false, 1]]`, "INVALID_UPDATE_VERSION"},
		{`15000, [["metadata.version", 32767, false, 1]]`, "INVALID_UPDATE_VERSION"},
		{`15000, [["metadata.version", 0, false, 2]]`, "INVALID_UPDATE_VERSION"},
		{`15000, [["metadata.version", -1, false, 2]]`, "INVALID_UPDATE_VERSION"},
		{`15000, [["metadata.version", 1, false, 9]]`, "INVALID_UPDATE_VERSION"},
	},
	kmsg.DescribeProducers: { // topics: name, partitions
		{`[["no", [0]]]`, "UNKNOWN_TOPIC_OR_PARTITION"},
		{`[["n o", [0]]]`, "INVALID_TOPIC_EXCEPTION"},
		{`[["bad", [3]]]`, "UNKNOWN_TOPIC_OR_PARTITION"},
		{`[["bad", [1]]]`, "NOT_LEADER_FOR_PARTITION"},
	},
}

// fill gives a request, or a part of it, what the table has.
func fill(v reflect.Value, from any) {
	list, _ := from.([]any)
	switch kind := v.Kind(); {
	case from == nil:
	case kind == reflect.Pointer:
		v.Set(reflect.New(v.Type().Elem()))
		fill(v.Elem(), from)
	case kind == reflect.Struct:
		v.Addr().Interface().(interface{ Default() }).Default()
		for i, field := range list {
			fill(v.Field(i), field)
		}
	case kind == reflect.Slice:
		v.Set(reflect.MakeSlice(v.Type(), len(list), len(list)))
		fallthrough
	case kind == reflect.Array:
		for i, element := range list {
			fill(v.Index(i), element)
		}
	default:
		v.Set(reflect.ValueOf(from).Convert(v.Type()))
	}
}

// errorsIn an answer, or in a part of it.
func errorsIn(v reflect.Value) (found []string) {
	switch v.Kind() {
	case reflect.Struct:
		if code := v.FieldByName("ErrorCode"); code.IsValid() && code.Int() != 0 {
			found = append(found, kerr.TypedErrorForCode(int16(code.Int())).Message)
		}
		for i := range v.NumField() {
			found = append(found, errorsIn(v.Field(i))...)
		}
	case reflect.Slice:
		for i := range v.Len() {
			found = append(found, errorsIn(v.Index(i))...)
		}
	}
	slices.Sort(found)
	return slices.Compact(found)
}

// refusal is what a request of the table is answered with.
func refusal(cl *kgo.Client, key kmsg.Key, text string) string {
	var fields any
	if err := json.Unmarshal([]byte("[0, "+text+"]"), &fields); err != nil { // the first is the version, which the client chooses
		return err.Error()
	}
	request := key.Request()
	fill(reflect.ValueOf(request).Elem(), fields)
	var asked kmsg.Requestor = cl.Broker(1)
	switch request.(type) {
	case kmsg.GroupCoordinatorRequest, kmsg.TxnCoordinatorRequest, *kmsg.DescribeTransactionsRequest:
		asked = cl
	}
	answer, err := asked.Request(ctx, request)
	if err != nil {
		return err.Error()
	}
	return strings.Join(errorsIn(reflect.ValueOf(answer).Elem()), " ")
}

// changeable is what the requests could have changed.
func changeable() (string, error) {
	fresh := kadm.NewClient(client()) // one that remembers nothing
	defer fresh.Close()
	cluster, e1 := fresh.Metadata(ctx)
	starts, e2 := fresh.ListStartOffsets(ctx, "bad")
	committed, e3 := fresh.FetchOffsets(ctx, "bad")
	configs, e4 := ownConfigs("bad")
	replicas := map[int32][]int32{}
	for number, p := range cluster.Topics["bad"].Partitions {
		replicas[number] = p.Replicas
	}
	return fmt.Sprintln("nodes", cluster.Brokers.NodeIDs(), "topics", len(cluster.Topics), "replicas", replicas, "configs", configs,
		"start", starts["bad"][0].Offset, "committed", committed["bad"][0].At), errors.Join(e1, e2, e3, e4)
}

// checkRefusals reports on each API, and fails itself if anything has changed.
func checkRefusals() error {
	cl := client(kgo.MetadataMinAge(100 * time.Millisecond))
	defer cl.Close()
	const topic = `[["bad", -1, -1, [[0, [1, 2]], [1, [2, 3]], [2, [2, 1]]], [["retention.ms", "123456789"]]]]`
	if refused := refusal(cl, kmsg.CreateTopics, topic); refused != "" {
		return fmt.Errorf("creating: %s", refused)
	}
	if err := errors.Join(cl.ProduceSync(ctx, &kgo.Record{Topic: "bad"}).FirstErr(), franzAdmin{}.setCommitted("bad", "bad", 1)); err != nil {
		return err
	}
	var before string
	if err := waitFor(30*time.Second, "the topic is known", func() bool {
		var err error
		before, err = changeable()
		return err == nil
	}); err != nil {
		return err
	}
	for _, key := range slices.Sorted(maps.Keys(refusals)) {
		var wrong error
		for _, row := range refusals[key] {
			if found := refusal(cl, key, row.request); found != row.errors {
				wrong = errors.Join(wrong, fmt.Errorf("%s: %q, expected %q;", row.request, found, row.errors))
			}
		}
		report("refusals-"+key.Name(), wrong)
	}
	after, err := changeable()
	if err == nil && after != before {
		err = fmt.Errorf("before: %s after: %s", before, after)
	}
	return err
}
