package main

import (
	"bytes"
	"fmt"
	"log"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

// The lowest MetadataMinAge that franz-go accepts. A new broker needs several retries, and longer
// waits between them would be measured as the broker's time.
const firstRecordBackoff = 10 * time.Millisecond

// firstRecord starts before the broker: it prints an empty line, and reads the broker's address
// from standard input. Its figures are the seconds from then to the end of each step.
func firstRecord() figures {
	fmt.Println()
	must(fmt.Scanln(bootstrap))
	start, result := time.Now(), figures{}
	prompt := []kgo.Opt{
		kgo.MetadataMinAge(firstRecordBackoff),
		kgo.RetryBackoffFn(func(int) time.Duration { return firstRecordBackoff }),
		kgo.UnknownTopicRetries(-1),
		kgo.ProducerLinger(0),
	}

	producer := newClient(prompt...)
	must(kadm.NewClient(producer).CreateTopic(ctx, 1, 1, nil, *topic))
	result["created"] = time.Since(start).Seconds()
	sent := newRecord(0)
	check(producer.ProduceSync(ctx, sent).FirstErr())
	result["produced"] = time.Since(start).Seconds()

	consumer := newClient(append(prompt, kgo.ConsumerGroup(*topic), kgo.ConsumeTopics(*topic))...)
	fetches := consumer.PollFetches(ctx)
	check(fetches.Err())
	if received := fetches.Records(); len(received) != 1 || !bytes.Equal(received[0].Value, sent.Value) {
		log.Fatalf("expected the produced record, received %d records", len(received))
	}
	result["consumed"] = time.Since(start).Seconds()
	return result
}
