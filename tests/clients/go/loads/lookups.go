package main

// The loads of the `lookups` suite. They address brokers directly, because the client would
// otherwise add Metadata requests, or serve them from its cache.

import (
	"flag"
	"log"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

var timestamp = flag.Int64("timestamp", 0, "Unix time in ms at which every partition had -records records")

// repeat counts the lookups that fit into the duration, and makes at least one.
func repeat(lookup func()) figures {
	count := 0
	for start := time.Now(); count == 0 || time.Since(start) < *duration; count++ {
		lookup()
	}
	return figures{"lookups": float64(count)}
}

func describe(broker *kgo.Broker) []kmsg.MetadataResponseTopicPartition {
	request := kmsg.NewPtrMetadataRequest()
	request.Topics = []kmsg.MetadataRequestTopic{{Topic: topic}}
	found := must(request.RequestWith(ctx, broker)).Topics[0].Partitions
	if len(found) != *partitions {
		log.Fatalf("Metadata has %d partitions instead of %d", len(found), *partitions)
	}
	return found
}

func metadata() figures {
	broker := newClient().SeedBrokers()[0]
	return repeat(func() { describe(broker) })
}

// offsetsByTime sends one request to each leader per lookup.
func offsetsByTime() figures {
	client := newClient()
	byLeader := map[int32][]kmsg.ListOffsetsRequestTopicPartition{}
	for _, partition := range describe(client.SeedBrokers()[0]) {
		wanted := kmsg.NewListOffsetsRequestTopicPartition()
		wanted.Partition, wanted.Timestamp = partition.Partition, *timestamp
		byLeader[partition.Leader] = append(byLeader[partition.Leader], wanted)
	}
	return repeat(func() {
		for leader, wanted := range byLeader {
			request := kmsg.NewPtrListOffsetsRequest()
			request.Topics = []kmsg.ListOffsetsRequestTopic{{Topic: *topic, Partitions: wanted}}
			for _, found := range must(request.RequestWith(ctx, client.Broker(int(leader)))).Topics[0].Partitions {
				check(kerr.ErrorForCode(found.ErrorCode))
				if found.Offset != int64(*records) {
					log.Fatalf("partition %d returned offset %d instead of %d", found.Partition, found.Offset, *records)
				}
			}
		}
	})
}
