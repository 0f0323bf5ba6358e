// Loads for `make bench` that need a full Kafka client: transactions, group members and keyed
// updates. scripts/benchmark/exactly_once.py creates the topics. Each load prints a JSON object.
package main

import (
	"context"
	"encoding/json"
	"flag"
	"log"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

const recordBytes = 1024

var (
	bootstrap  = flag.String("bootstrap", "", "broker addresses, comma-separated")
	topic      = flag.String("topic", "", "topic to use; also the prefix of group and transactional ids")
	output     = flag.String("output", "", "output topic of `transform`")
	partitions = flag.Int("partitions", 1, "partition count of the topics")
	clients    = flag.Int("clients", 1, "number of producers or members")
	keys       = flag.Int("keys", 1, "number of keys of `updates`")
	rate       = flag.Int("rate", 1000, "records per second of an open loop")
	warmUp     = flag.Duration("warm-up", 0, "time before the measurement")
	duration   = flag.Duration("duration", 0, "length of the measurement")
	killNode   = flag.String("kill", "", "shell command that kills node {}")
	ctx        = context.Background()
)

type figures map[string]float64

func main() {
	flag.Parse()
	load, found := map[string]func() figures{
		"transactions": transactions, "transform": transform, "failover": failover, "join": join, "updates": updates,
	}[flag.Arg(0)]
	if !found {
		log.Fatal("expected transactions, transform, failover, join or updates after the flags")
	}
	time.AfterFunc(*warmUp+*duration+2*time.Minute, func() { log.Fatal("the load did not finish") })
	check(json.NewEncoder(os.Stdout).Encode(load()))
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

func options(more ...kgo.Opt) []kgo.Opt {
	return append([]kgo.Opt{
		kgo.SeedBrokers(strings.Split(*bootstrap, ",")...),
		kgo.DefaultProduceTopic(*topic),
		kgo.RecordPartitioner(kgo.ManualPartitioner()),
		kgo.ProducerBatchCompression(kgo.NoCompression()),
		kgo.FetchIsolationLevel(kgo.ReadCommitted()),
		// The Java client's retry.backoff.ms. By default, franz-go waits up to 5 s for metadata.
		kgo.MetadataMinAge(100 * time.Millisecond),
		kgo.RetryBackoffFn(func(int) time.Duration { return 100 * time.Millisecond }),
		kgo.RequestRetries(1000),
	}, more...)
}

func newClient(more ...kgo.Opt) *kgo.Client {
	return must(kgo.NewClient(options(more...)...))
}

func newRecord(number int) *kgo.Record {
	return &kgo.Record{Value: make([]byte, recordBytes), Partition: int32(number % *partitions)}
}

// An openLoop sends records on a fixed schedule, and measures latency from the scheduled time.
type openLoop struct {
	start     time.Time
	count     int
	mutex     sync.Mutex
	latencies []float64
}

func newOpenLoop() *openLoop {
	return &openLoop{start: time.Now(), count: int((*warmUp + *duration).Seconds()) * *rate}
}

func (loop *openLoop) due(number int) time.Time {
	return loop.start.Add(time.Duration(number) * time.Second / time.Duration(*rate))
}

func (loop *openLoop) run(send func(number int)) {
	for number := range loop.count {
		time.Sleep(time.Until(loop.due(number)))
		send(number)
	}
}

func (loop *openLoop) arrived(number int) {
	loop.mutex.Lock()
	defer loop.mutex.Unlock()
	if due := loop.due(number); due.Sub(loop.start) >= *warmUp {
		loop.latencies = append(loop.latencies, time.Since(due).Seconds()*1000)
	}
}

func (loop *openLoop) percentiles() figures {
	loop.mutex.Lock()
	defer loop.mutex.Unlock()
	sorted := slices.Sorted(slices.Values(loop.latencies))
	return figures{"p50": sorted[len(sorted)/2], "p99": sorted[len(sorted)*99/100]}
}
