package main

// The `read` and `copy` programs of the Go libraries; see ../exactly_once/program.py.

import (
	"bytes"
	"fmt"
	"os"
	"time"

	"github.com/IBM/sarama"
	"github.com/segmentio/kafka-go"
	"github.com/twmb/franz-go/pkg/kgo"
)

const (
	copyPartitions int32 = 3
	copySession          = 6 * time.Second
	copyHeartbeat        = 500 * time.Millisecond
)

// runProgram does not return. A program ends only with an error.
func runProgram(library, program, argument string) {
	programs := map[string]func(string) error{
		"franz read": franzRead, "franz copy": franzCopy, "franz share": franzShare,
		"sarama read": saramaRead, "sarama copy": saramaCopy,
		"kafka-go read": kafkaGoRead,
		"franz member":  franzMember, "sarama member": saramaGroupMember, "kafka-go member": kafkaGoMember,
	}
	fmt.Println("error", programs[library+" "+program](argument))
	os.Exit(1)
}

func printRecord(partition int32, offset int64, key, value []byte) {
	if value == nil {
		value = []byte("NULL")
	}
	fmt.Printf("%d %d %s %s\n", partition, offset, key, value)
}

func shouldCommit(key []byte) bool {
	fmt.Printf("open %s\n", key)
	var decision string
	if _, err := fmt.Scanln(&decision); err != nil {
		panic(err) // The check has exited.
	}
	return decision == "commit"
}

func franzRead(topic string) error {
	cl := client(kgo.ConsumeTopics(topic), kgo.FetchIsolationLevel(kgo.ReadCommitted()))
	for {
		fetches := cl.PollFetches(ctx)
		if err := fetches.Err(); err != nil {
			return err
		}
		fetches.EachRecord(func(r *kgo.Record) { printRecord(r.Partition, r.Offset, r.Key, r.Value) })
	}
}

// franzCopy uses a session, which adds the offsets when it commits and rewinds when it aborts.
func franzCopy(name string) error {
	session, err := kgo.NewGroupTransactSession(franzOptions(kgo.TransactionalID(name),
		kgo.ConsumerGroup(name), kgo.ConsumeTopics(name+"-in"), kgo.FetchIsolationLevel(kgo.ReadCommitted()),
		kgo.SessionTimeout(copySession), kgo.HeartbeatInterval(copyHeartbeat), kgo.MetadataMinAge(copyHeartbeat))...)
	if err != nil {
		return err
	}
	defer session.Close()
	for {
		fetches := session.PollRecords(ctx, 1)
		if err := fetches.Err(); err != nil {
			return err
		}
		for _, r := range fetches.Records() {
			if err := session.Begin(); err != nil {
				return err
			}
			var results []*kgo.Record
			for p := range copyPartitions {
				result := kgo.Record{Topic: name + "-out", Partition: p, Key: r.Key, Value: bytes.ToUpper(r.Value)}
				results = append(results, &result)
			}
			if err := session.ProduceSync(ctx, results...).FirstErr(); err != nil {
				return err
			}
			if _, err := session.End(ctx, kgo.TransactionEndTry(shouldCommit(r.Key))); err != nil {
				return err
			}
		}
	}
}

// saramaHandler passes each message of a group to a function, and reports its first error.
type saramaHandler struct {
	handle func(*sarama.ConsumerMessage) error
	failed chan error
}

func (saramaHandler) Setup(sarama.ConsumerGroupSession) error   { return nil }
func (saramaHandler) Cleanup(sarama.ConsumerGroupSession) error { return nil }

func (h saramaHandler) ConsumeClaim(_ sarama.ConsumerGroupSession, claim sarama.ConsumerGroupClaim) error {
	for message := range claim.Messages() {
		if err := h.handle(message); err != nil {
			h.failed <- err
			return err
		}
	}
	return nil
}

func saramaConsume(group, topic string, handle func(*sarama.ConsumerMessage) error) error {
	c := saramaConfig(sarama.MaxVersion)
	c.Consumer.IsolationLevel = sarama.ReadCommitted
	c.Consumer.Offsets.AutoCommit.Enable = false
	c.Consumer.Group.Session.Timeout, c.Consumer.Group.Heartbeat.Interval = copySession, copyHeartbeat
	consumer, err := sarama.NewConsumerGroup(brokers, group, c)
	if err != nil {
		return err
	}
	defer consumer.Close()
	handler := saramaHandler{handle, make(chan error, copyPartitions)}
	for len(handler.failed) == 0 {
		if err := consumer.Consume(ctx, []string{topic}, handler); err != nil {
			return err
		}
	}
	return <-handler.failed
}

func saramaRead(topic string) error {
	return saramaConsume(fmt.Sprint("sarama-read-", os.Getpid()), topic, func(m *sarama.ConsumerMessage) error {
		printRecord(m.Partition, m.Offset, m.Key, m.Value)
		return nil
	})
}

func saramaCopy(name string) error {
	c := saramaConfig(sarama.MaxVersion)
	c.Producer.Transaction.ID, c.Producer.Idempotent, c.Net.MaxOpenRequests = name, true, 1
	producer, err := sarama.NewSyncProducer(brokers, c)
	if err != nil {
		return err
	}
	return saramaConsume(name, name+"-in", func(m *sarama.ConsumerMessage) error {
		key, value := sarama.ByteEncoder(m.Key), sarama.ByteEncoder(bytes.ToUpper(m.Value))
		for {
			if err := producer.BeginTxn(); err != nil {
				return err
			}
			for p := range copyPartitions {
				result := sarama.ProducerMessage{Topic: name + "-out", Partition: p, Key: key, Value: value}
				if _, _, err := producer.SendMessage(&result); err != nil {
					return err
				}
			}
			if err := producer.AddMessageToTxn(m, name, nil); err != nil {
				return err
			}
			if shouldCommit(m.Key) {
				return producer.CommitTxn()
			}
			if err := producer.AbortTxn(); err != nil {
				return err
			}
		}
	})
}

// kafkaGoRead reads only partition 0, which is all that the compacted topic has.
func kafkaGoRead(topic string) error {
	reader := kafka.NewReader(kafka.ReaderConfig{Brokers: brokers, Topic: topic, MaxWait: time.Second})
	for {
		m, err := reader.ReadMessage(ctx)
		if err != nil {
			return err
		}
		printRecord(0, m.Offset, m.Key, m.Value)
	}
}
