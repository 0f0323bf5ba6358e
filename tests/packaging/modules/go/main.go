// Starts the image under the Go module of Testcontainers, and produces and consumes a record.
package main

import (
	"context"
	"fmt"
	"io"
	"log"
	"os"
	"time"

	"github.com/testcontainers/testcontainers-go"
	"github.com/testcontainers/testcontainers-go/modules/kafka"
	"github.com/twmb/franz-go/pkg/kgo"
)

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func main() {
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Minute)
	defer cancel()
	container, err := kafka.Run(ctx, "localhost/rookery:0.5.0-kafka")
	check(err)
	defer testcontainers.TerminateContainer(container)
	brokers, err := container.Brokers(ctx)
	check(err)

	client, err := kgo.NewClient(kgo.SeedBrokers(brokers...), kgo.AllowAutoTopicCreation(),
		kgo.ConsumerGroup("billing"), kgo.ConsumeTopics("orders"))
	check(err)
	check(client.ProduceSync(ctx, &kgo.Record{Topic: "orders", Value: []byte("one")}).FirstErr())
	fetches := client.PollRecords(ctx, 1)
	check(fetches.Err())
	client.Close()
	fmt.Printf("consumed %s\n", fetches.Records()[0].Value)
	// The test stops the container meanwhile.
	_, err = io.ReadAll(os.Stdin)
	check(err)
}
