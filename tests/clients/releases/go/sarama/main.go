// The program of sarama; see ../../__main__.py.
package main

import (
	"context"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/IBM/sarama"
)

func main() {
	name := os.Args[1]
	brokers := strings.Split(os.Getenv("BOOTSTRAP"), ",")
	write := func(producer sarama.SyncProducer, value string) {
		_, _, err := producer.SendMessage(&sarama.ProducerMessage{Topic: name, Value: sarama.StringEncoder(value)})
		must(err)
	}

	admin, err := sarama.NewClusterAdmin(brokers, newConfig())
	must(err)
	must(admin.CreateTopic(name, &sarama.TopicDetail{NumPartitions: 1, ReplicationFactor: 3}, false))
	plain, err := sarama.NewSyncProducer(brokers, newConfig())
	must(err)
	write(plain, "first")

	config := newConfig()
	config.Producer.Transaction.ID = name
	config.Producer.Idempotent = true
	config.Net.MaxOpenRequests = 1
	producer, err := sarama.NewSyncProducer(brokers, config)
	must(err)
	must(producer.BeginTxn())
	write(producer, "aborted")
	must(producer.AbortTxn())
	must(producer.BeginTxn())
	write(producer, "last")
	must(producer.CommitTxn())

	group, err := sarama.NewConsumerGroup(brokers, name, newConfig())
	must(err)
	must(group.Consume(context.Background(), []string{name}, printer{}))
	must(group.Close())
}

func newConfig() *sarama.Config {
	config := sarama.NewConfig()
	config.Version = sarama.MaxVersion
	config.Producer.RequiredAcks = sarama.WaitForAll
	config.Producer.Return.Successes = true
	config.Consumer.Offsets.Initial = sarama.OffsetOldest
	config.Consumer.IsolationLevel = sarama.ReadCommitted
	// Without a retention, 1.37 sends OffsetCommit version 1, which Kafka 4 removed (KIP-896).
	config.Consumer.Offsets.Retention = 7 * 24 * time.Hour
	return config
}

// printer ends its session after the last record, which commits the marked offset.
type printer struct{}

func (printer) Setup(sarama.ConsumerGroupSession) error   { return nil }
func (printer) Cleanup(sarama.ConsumerGroupSession) error { return nil }

func (printer) ConsumeClaim(session sarama.ConsumerGroupSession, claim sarama.ConsumerGroupClaim) error {
	for message := range claim.Messages() {
		fmt.Println(string(message.Value))
		if string(message.Value) == "last" {
			session.MarkMessage(message, "")
			break
		}
	}
	return nil
}

func must(err error) {
	if err != nil {
		panic(err)
	}
}
