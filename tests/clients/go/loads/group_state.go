package main

import (
	"fmt"
	"sync"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// groupState creates `keys` groups with an offset in each partition, and one group of `clients`
// members. It returns the brokers' CPU milliseconds for each kind of request.
func groupState() figures {
	const writers, requests = 16, 1000
	client := newClient()
	admin := kadm.NewClient(client)
	group := func(number int) string { return fmt.Sprintf("%s-%d", *topic, number%*keys) }
	var offsets kadm.Offsets
	for partition := range *partitions {
		offsets.AddOffset(*topic, int32(partition), 0, -1)
	}
	commit := func(number int) {
		retry(func() (any, error) { return nil, admin.CommitAllOffsets(ctx, group(number), offsets) })
	}
	var filling sync.WaitGroup
	for writer := range writers {
		filling.Go(func() {
			for number := writer; number < *keys; number += writers {
				commit(number)
			}
		})
	}
	filling.Wait()

	epochs := make([]int32, *clients)
	heartbeat := func(number int) {
		member := number % *clients
		request := kmsg.NewPtrConsumerGroupHeartbeatRequest()
		request.Group = fmt.Sprintf("%s-of-%d", *topic, *clients)
		request.MemberID = fmt.Sprint(member)
		request.MemberEpoch = epochs[member]
		if request.MemberEpoch == 0 {
			request.RebalanceTimeoutMillis = 300_000
			request.SubscribedTopicNames = []string{*topic}
			request.Topics = []kmsg.ConsumerGroupHeartbeatRequestTopic{}
		}
		response := must(request.RequestWith(ctx, client))
		check(kerr.ErrorForCode(response.ErrorCode))
		epochs[member] = response.MemberEpoch
	}
	// The members join in the first round, and reach the group's epoch in the second.
	for number := range 2 * *clients {
		heartbeat(number)
	}
	cost := func(send func(number int)) float64 {
		before := brokerCPU()
		for number := range requests {
			send(number)
		}
		return 1000 * (brokerCPU() - before) / requests
	}
	fetch := func(number int) { check(must(admin.FetchOffsets(ctx, group(number))).Error()) }
	return figures{"heartbeat": cost(heartbeat), "offset fetch": cost(fetch), "offset commit": cost(commit)}
}
