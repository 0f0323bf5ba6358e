package main

import (
	"context"
	"log"
	"strconv"
	"strings"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
)

// A jetStream is a NATS stream with three replicas in files. Both clients and the consumer's
// state are on the stream's leader, which saves NATS a hop each way.
type jetStream struct {
	publisher jetstream.JetStream
	consumer  string
	messages  jetstream.ConsumeContext
	sent      int64
}

func connectNATS(address string) jetstream.JetStream {
	refused := func(_ jetstream.JetStream, _ *nats.Msg, err error) { log.Fatal(err) }
	connection := must(nats.Connect(address, nats.NoReconnect()))
	return must(jetstream.New(connection, jetstream.WithPublishAsyncErrHandler(refused)))
}

// streamLeader creates the stream unless it exists. A node's name is its id.
func streamLeader(client jetstream.JetStream) string {
	return retry(func() (string, error) {
		attempt, cancel := context.WithTimeout(ctx, 2*time.Second)
		defer cancel()
		created, err := client.CreateStream(attempt, jetstream.StreamConfig{
			Name: *topic, Storage: jetstream.FileStorage, Replicas: 3,
		})
		if err != nil {
			return "", err
		}
		return created.CachedInfo().Cluster.Leader, nil
	})
}

func newJetStream(received func(number int)) *jetStream {
	addresses := strings.Split(*bootstrap, ",")
	leader := streamLeader(connectNATS(addresses[0]))
	address := addresses[must(strconv.Atoi(leader))-1]
	reader := connectNATS(address)
	for {
		// The settings of an ordered consumer: like a Kafka consumer without a group, it stores
		// and acknowledges nothing. NATS places it on a random replica.
		consumer := must(reader.CreateConsumer(ctx, *topic, jetstream.ConsumerConfig{
			DeliverPolicy: jetstream.DeliverNewPolicy, AckPolicy: jetstream.AckNonePolicy,
			Replicas: 1, MemoryStorage: true,
		}))
		info := consumer.CachedInfo()
		if info.Cluster.Leader == leader {
			messages := must(consumer.Consume(func(message jetstream.Msg) { received(numberOf(message.Data())) }))
			return &jetStream{publisher: connectNATS(address), consumer: info.Name, messages: messages}
		}
		check(reader.DeleteConsumer(ctx, *topic, info.Name))
	}
}

func (s *jetStream) send(number int) {
	must(s.publisher.PublishAsync(*topic, numbered(number)))
	s.sent++
}

func (s *jetStream) close() int64 {
	<-s.publisher.PublishAsyncComplete()
	s.messages.Stop()
	check(s.publisher.DeleteConsumer(ctx, *topic, s.consumer))
	return s.sent
}
