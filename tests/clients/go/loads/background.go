package main

// Starts and awaits the brokers' background work for the `disk-*` and `mirror` suites.

import (
	"log"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
)

// poll returns the seconds until a condition holds, and fails after -duration.
func poll(what string, interval time.Duration, holds func() bool) figures {
	start := time.Now()
	for !holds() {
		if time.Since(start) > *duration {
			log.Fatalf("timed out waiting for %s of topic %s", what, *topic)
		}
		time.Sleep(interval)
	}
	return figures{"seconds": time.Since(start).Seconds()}
}

// awaitLeaders waits for full ISRs and preferred leaders, so that all disks get the same load.
func awaitLeaders() figures {
	admin := kadm.NewClient(newClient())
	return poll("the preferred leaders", 200*time.Millisecond, func() bool {
		topics := must(admin.ListTopics(ctx, *topic))
		var pending kadm.TopicsSet
		topics.EachPartition(func(found kadm.PartitionDetail) {
			if found.Err != nil || len(found.ISR) < len(found.Replicas) || found.Leader != found.Replicas[0] {
				pending.Add(*topic, found.Partition)
			}
		})
		if len(pending) > 0 {
			must(admin.ElectLeaders(ctx, kadm.ElectPreferredReplica, pending))
			return false
		}
		ends, err := admin.ListEndOffsets(ctx, *topic)
		return topics.Error() == nil && err == nil && ends.Error() == nil
	})
}

// move reassigns each partition's follower to the broker that has no replica, without a throttle.
func move() figures {
	admin := kadm.NewClient(newClient())
	metadata := must(admin.Metadata(ctx, *topic))
	var targets kadm.AlterPartitionAssignmentsReq
	metadata.Topics.EachPartition(func(found kadm.PartitionDetail) {
		for _, broker := range metadata.Brokers.NodeIDs() {
			if !slices.Contains(found.Replicas, broker) {
				targets.Assign(*topic, found.Partition, []int32{found.Replicas[0], broker})
			}
		}
	})
	if len(targets[*topic]) != len(metadata.Topics[*topic].Partitions) {
		log.Fatal("a partition has no broker to move to")
	}
	check(must(admin.AlterPartitionAssignments(ctx, targets)).Error())
	return poll("the reassignment", 200*time.Millisecond, func() bool {
		done := true
		must(admin.ListTopics(ctx, *topic)).EachPartition(func(found kadm.PartitionDetail) {
			done = done && slices.Equal(found.Replicas, targets[*topic][found.Partition])
		})
		return done
	})
}

// awaitCompaction waits until no replica is larger than -records records.
func awaitCompaction() figures {
	admin := kadm.NewClient(newClient())
	all := must(admin.ListTopics(ctx, *topic)).TopicsSet()
	return poll("the compaction", time.Second, func() bool {
		var largest int64
		for _, dirs := range must(admin.DescribeAllLogDirs(ctx, all)) {
			check(dirs.Error())
			dirs.EachPartition(func(replica kadm.DescribedLogDirPartition) { largest = max(largest, replica.Size) })
		}
		return largest <= int64(*records)*recordBytes
	})
}

// awaitRetention waits until the leaders have deleted every record.
func awaitRetention() figures {
	client := newClient()
	written := storedRecords(client)
	return poll("the retention", time.Second, func() bool {
		var deleted int64
		starts, err := kadm.NewClient(client).ListStartOffsets(ctx, *topic)
		starts.Each(func(start kadm.ListedOffset) { deleted += start.Offset })
		return err == nil && deleted == written
	})
}

// awaitRecords waits until the topic exists and has -records.
func awaitRecords() figures {
	client := newClient()
	return poll("the copy", 20*time.Millisecond, func() bool { return storedRecords(client) >= int64(*records) })
}
