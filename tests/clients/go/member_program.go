package main

// The `member` program of the Go libraries; see ../moves/group.py.

import (
	"fmt"
	"io"
	"os"
	"sync"
	"time"

	"github.com/IBM/sarama"
	"github.com/segmentio/kafka-go"
	"github.com/twmb/franz-go/pkg/kgo"
)

const (
	memberSession   = 30 * time.Second
	memberHeartbeat = 500 * time.Millisecond
	memberCommit    = 500 * time.Millisecond
	// Between fetches of an idle partition, and between attempts at a poison record.
	memberInterval = 100 * time.Millisecond
)

var (
	memberName     = os.Getenv("MEMBER")
	memberProtocol = os.Getenv("PROTOCOL")
	memberCommits  = os.Getenv("COMMITS")
	memberIsStatic = os.Getenv("STATIC") != ""
)

// processRecord prints a record, and returns false if it is poison.
func processRecord(partition int32, offset int64, value []byte) bool {
	fmt.Println(memberName, partition, offset)
	if string(value) == "slow" {
		required(io.ReadAll(os.Stdin))
	}
	return string(value) != "poison"
}

func printMemberError(err error) {
	if err != nil {
		fmt.Println(memberName, "error", err)
	}
}

func franzMemberOptions(name string) []kgo.Opt {
	options := []kgo.Opt{kgo.ConsumerGroup(name), kgo.ConsumeTopics(name), kgo.ClientID(memberName),
		kgo.SessionTimeout(memberSession), kgo.HeartbeatInterval(memberHeartbeat), kgo.FetchMaxWait(memberInterval)}
	switch memberProtocol {
	case "eager":
		options = append(options, kgo.Balancers(kgo.RangeBalancer()))
	case "consumer":
		options = append(options, kgo.ServerSideBalancer())
	}
	switch memberCommits {
	case "auto":
		options = append(options, kgo.AutoCommitMarks(), kgo.AutoCommitInterval(memberCommit))
	case "sync":
		options = append(options, kgo.DisableAutoCommit())
	case "transaction":
		options = append(options, kgo.TransactionalID(name+"-"+memberName))
	}
	if memberIsStatic {
		options = append(options, kgo.InstanceID(memberName))
	}
	return options
}

// franzMember blocks rebalances while it holds a record, as SetOffsets and CommitRecords advise.
func franzMember(name string) error {
	if memberCommits == "transaction" {
		return franzTransactionalMember(name)
	}
	cl := client(append(franzMemberOptions(name), kgo.BlockRebalanceOnPoll())...)
	for {
		fetches := cl.PollRecords(ctx, 1)
		printMemberError(fetches.Err())
		for _, r := range fetches.Records() {
			switch {
			case !processRecord(r.Partition, r.Offset, r.Value):
				cl.SetOffsets(map[string]map[int32]kgo.EpochOffset{name: {r.Partition: {Epoch: -1, Offset: r.Offset}}})
				time.Sleep(memberInterval)
			case memberCommits == "auto":
				cl.MarkCommitRecords(r)
			default:
				printMemberError(cl.CommitRecords(ctx, r))
			}
		}
		cl.AllowRebalance()
	}
}

// franzTransactionalMember uses a session, which rewinds to the committed offsets when it aborts.
func franzTransactionalMember(name string) error {
	session := required(kgo.NewGroupTransactSession(franzOptions(franzMemberOptions(name)...)...))
	for {
		fetches := session.PollRecords(ctx, 1)
		printMemberError(fetches.Err())
		for _, r := range fetches.Records() {
			if err := session.Begin(); err != nil {
				return err
			}
			processed := processRecord(r.Partition, r.Offset, r.Value)
			printMemberError(session.ProduceSync(ctx, &kgo.Record{Topic: name + "-out", Value: r.Value}).FirstErr())
			committed, err := session.End(ctx, kgo.TransactionEndTry(processed))
			if err != nil {
				return err
			}
			if !committed {
				fmt.Println(memberName, "aborted", r.Partition, r.Offset)
				time.Sleep(memberInterval)
			}
		}
	}
}

// saramaMemberHandler runs once per partition, and its partitions share one producer.
type saramaMemberHandler struct {
	saramaHandler
	producer    sarama.SyncProducer
	transaction sync.Mutex
}

func (h *saramaMemberHandler) ConsumeClaim(session sarama.ConsumerGroupSession, claim sarama.ConsumerGroupClaim) error {
	for m := range claim.Messages() {
		if !processRecord(m.Partition, m.Offset, m.Value) {
			// sarama cannot seek. Returning ends the session, and the next starts at the committed offsets.
			time.Sleep(memberHeartbeat)
			return nil
		}
		if memberCommits == "transaction" {
			printMemberError(h.commitInTransaction(m))
			continue
		}
		session.MarkMessage(m, "")
		if memberCommits == "sync" {
			session.Commit()
		}
	}
	return nil
}

// commitInTransaction names only the group, so the coordinator cannot tell which member commits.
func (h *saramaMemberHandler) commitInTransaction(m *sarama.ConsumerMessage) error {
	h.transaction.Lock()
	defer h.transaction.Unlock()
	if err := h.producer.BeginTxn(); err != nil {
		panic(err) // The producer has failed for good.
	}
	_, _, err := h.producer.SendMessage(&sarama.ProducerMessage{Topic: m.Topic + "-out", Value: sarama.ByteEncoder(m.Value)})
	if err == nil {
		err = h.producer.AddMessageToTxn(m, m.Topic, nil)
	}
	if err == nil {
		err = h.producer.CommitTxn()
	}
	if err != nil {
		printMemberError(h.producer.AbortTxn())
	}
	return err
}

func saramaGroupMember(name string) error {
	c := saramaConfig(sarama.MaxVersion)
	c.ClientID = memberName
	c.Consumer.MaxWaitTime = memberInterval
	c.Consumer.Offsets.AutoCommit.Enable, c.Consumer.Offsets.AutoCommit.Interval = memberCommits == "auto", memberCommit
	c.Consumer.Group.Session.Timeout, c.Consumer.Group.Heartbeat.Interval = memberSession, memberHeartbeat
	if memberProtocol == "cooperative" {
		c.Consumer.Group.Rebalance.GroupStrategies = []sarama.BalanceStrategy{sarama.NewBalanceStrategyCooperativeSticky()}
	}
	if memberIsStatic {
		c.Consumer.Group.InstanceId = memberName
	}
	handler := &saramaMemberHandler{}
	if memberCommits == "transaction" {
		c.Producer.Transaction.ID, c.Producer.Idempotent, c.Net.MaxOpenRequests = name+"-"+memberName, true, 1
		handler.producer = required(sarama.NewSyncProducer(brokers, c))
	}
	consumer := required(sarama.NewConsumerGroup(brokers, name, c))
	for {
		printMemberError(consumer.Consume(ctx, []string{name}, handler))
	}
}

// kafkaGoMember replaces its reader after a poison record, because a group's reader cannot seek.
func kafkaGoMember(name string) error {
	config := kafka.ReaderConfig{Brokers: brokers, GroupID: name, Topic: name, MaxWait: memberHeartbeat,
		SessionTimeout: memberSession, HeartbeatInterval: memberHeartbeat, Dialer: &kafka.Dialer{ClientID: memberName}}
	if memberCommits == "auto" {
		config.CommitInterval = memberCommit
	}
	reader := kafka.NewReader(config)
	for {
		m, err := reader.FetchMessage(ctx)
		switch {
		case err != nil:
			printMemberError(err)
		case processRecord(int32(m.Partition), m.Offset, m.Value):
			printMemberError(reader.CommitMessages(ctx, m))
		default:
			printMemberError(reader.Close())
			reader = kafka.NewReader(config)
		}
	}
}
