// The program of kafka-go; see ../../__main__.py.
package main

import (
	"context"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/segmentio/kafka-go"
)

func main() {
	ctx := context.Background()
	name := os.Args[1]
	brokers := strings.Split(os.Getenv("BOOTSTRAP"), ",")
	admin := kafka.Client{Addr: kafka.TCP(brokers...)}
	topic := kafka.TopicConfig{Topic: name, NumPartitions: 1, ReplicationFactor: 3}
	created, err := admin.CreateTopics(ctx, &kafka.CreateTopicsRequest{Topics: []kafka.TopicConfig{topic}})
	must(err)
	must(created.Errors[name])

	writer := kafka.Writer{Addr: admin.Addr, Topic: name, RequiredAcks: kafka.RequireAll, BatchSize: 2}
	must(writer.WriteMessages(ctx, kafka.Message{Value: []byte("first")}, kafka.Message{Value: []byte("last")}))

	reader := kafka.NewReader(kafka.ReaderConfig{Brokers: brokers, Topic: name, GroupID: name, MaxWait: time.Second})
	defer reader.Close()
	for {
		message, err := reader.FetchMessage(ctx)
		must(err)
		fmt.Println(string(message.Value))
		if string(message.Value) == "last" {
			must(reader.CommitMessages(ctx, message))
			return
		}
	}
}

func must(err error) {
	if err != nil {
		panic(err)
	}
}
