// The program of franz-go; see ../../__main__.py.
package main

import (
	"context"
	"fmt"
	"os"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

func main() {
	ctx := context.Background()
	name := os.Args[1]
	plain := client(kgo.DefaultProduceTopic(name))
	request := kmsg.NewCreateTopicsRequest()
	request.Topics = []kmsg.CreateTopicsRequestTopic{{Topic: name, NumPartitions: 1, ReplicationFactor: 3}}
	response, err := request.RequestWith(ctx, plain)
	must(err)
	must(kerr.ErrorForCode(response.Topics[0].ErrorCode))
	must(plain.ProduceSync(ctx, kgo.StringRecord("first")).FirstErr())

	producer := client(kgo.DefaultProduceTopic(name), kgo.TransactionalID(name))
	for _, value := range []string{"aborted", "last"} {
		must(producer.BeginTransaction())
		must(producer.ProduceSync(ctx, kgo.StringRecord(value)).FirstErr())
		must(producer.EndTransaction(ctx, value == "last"))
	}

	consumer := client(kgo.ConsumerGroup(name), kgo.ConsumeTopics(name), kgo.DisableAutoCommit(),
		kgo.FetchIsolationLevel(kgo.ReadCommitted()))
	defer consumer.Close()
	for {
		fetches := consumer.PollFetches(ctx)
		must(fetches.Err())
		for _, record := range fetches.Records() {
			fmt.Println(string(record.Value))
			if string(record.Value) == "last" {
				must(consumer.CommitRecords(ctx, record))
				return
			}
		}
	}
}

func client(options ...kgo.Opt) *kgo.Client {
	brokers := kgo.SeedBrokers(strings.Split(os.Getenv("BOOTSTRAP"), ",")...)
	created, err := kgo.NewClient(append(options, brokers)...)
	must(err)
	return created
}

func must(err error) {
	if err != nil {
		panic(err)
	}
}
