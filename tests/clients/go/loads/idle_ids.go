// Loads for the idle transactional ids that a Flink sink leaves behind.
package main

import (
	"flag"
	"fmt"
	"io"
	"log"
	"net"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const (
	sinkTasks  = 100
	stateTopic = "__transaction_state"
)

var firstID = flag.Int("first", 0, "`idle-ids` creates the ids from this number up to -keys")

func sinkID(number int) string {
	return fmt.Sprintf("payments-enrichment-kafka-sink-prod-%d-%d", number%sinkTasks, number/sinkTasks)
}

func initRequest(id string) *kmsg.InitProducerIDRequest {
	request := kmsg.NewPtrInitProducerIDRequest()
	request.TransactionalID, request.TransactionTimeoutMillis = &id, 60_000
	return request
}

func initID(client *kgo.Client, id string) {
	check(kerr.ErrorForCode(must(initRequest(id).RequestWith(ctx, client)).ErrorCode))
}

// idleIDs initializes each id once, over -clients connections to each broker.
func idleIDs() figures {
	client := newClient()
	initID(client, *topic)
	metadata := retry(func() (kadm.Metadata, error) {
		metadata := must(kadm.NewClient(client).Metadata(ctx, stateTopic))
		return metadata, metadata.Topics.Error()
	})
	queues := map[int32]chan string{}
	var workers sync.WaitGroup
	for _, broker := range metadata.Brokers {
		queue := make(chan string, 10_000)
		queues[broker.NodeID] = queue
		for range *clients {
			connection := must(net.Dial("tcp", net.JoinHostPort(broker.Host, fmt.Sprint(broker.Port))))
			workers.Go(func() { initOver(connection, queue, client) })
		}
	}
	shards := metadata.Topics[stateTopic].Partitions
	for number := *firstID; number < *keys; number++ {
		id, hash := sinkID(number), int32(0)
		for _, letter := range id {
			hash = 31*hash + letter
		}
		queues[shards[max(hash, -hash, 0)%int32(len(shards))].Leader] <- id
	}
	for _, queue := range queues {
		close(queue)
	}
	workers.Wait()
	return figures{}
}

// initOver uses the client only after an error, because it sends FindCoordinator for every id.
func initOver(connection net.Conn, ids <-chan string, client *kgo.Client) {
	formatter := kmsg.NewRequestFormatter()
	frame := make([]byte, 24) // the size of a version 0 response
	for id := range ids {
		must(connection.Write(formatter.AppendRequest(nil, initRequest(id), 0)))
		must(io.ReadFull(connection, frame))
		var response kmsg.InitProducerIDResponse
		check(response.ReadFrom(frame[8:]))
		if response.ErrorCode != 0 {
			initID(client, id)
		}
	}
}

// knownIDs kills node 1 if -kill is set. It then times how long it takes to describe a sample of
// the ids, which covers all coordinators, and to commit the first transaction of another id.
func knownIDs() figures {
	var sample []string
	for number := 0; number < *keys; number += *keys/1000 + 1 {
		sample = append(sample, sinkID(number))
	}
	start := time.Now()
	if *killNode != "" {
		kill(1)
	}
	described := retry(func() (kadm.DescribedTransactions, error) {
		// A client keeps dialling a dead coordinator for this request.
		admin := kadm.NewClient(newClient(kgo.RequestRetries(1)))
		defer admin.Close()
		found, err := admin.DescribeTransactions(ctx, sample...)
		for _, transaction := range found {
			if kerr.IsRetriable(transaction.Err) {
				return nil, transaction.Err
			}
		}
		return found, err
	})
	for _, id := range sample {
		if found, ok := described[id]; !ok || found.Err != nil {
			log.Fatalf("%s is not known: %v", id, found.Err)
		}
	}
	commit(newClient(kgo.TransactionalID(*topic)))
	return figures{"seconds": time.Since(start).Seconds()}
}
