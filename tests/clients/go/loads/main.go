// Loads for `make bench` that need a real client: bulk and single records, transactions, group
// members, keyed updates and queues. The suites in scripts/benchmark create the topics. Each load
// prints a JSON object.
package main

import (
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"log"
	"maps"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

const recordBytes = 1024

var (
	bootstrap  = flag.String("bootstrap", "", "broker addresses, comma-separated")
	topic      = flag.String("topic", "", "topic to use; also the prefix of group and transactional ids")
	output     = flag.String("output", "", "output topic of `transform`")
	partitions = flag.Int("partitions", 1, "partition count of the topics")
	clients    = flag.Int("clients", 1, "number of producers, consumers or members")
	keys       = flag.Int("keys", 1, "number of keys of `updates`, `keyed` and `queue-fill`; groups of `group-state`")
	rate       = flag.Int("rate", 1000, "records per second of an open loop")
	warmUp     = flag.Duration("warm-up", 0, "time before the measurement")
	duration   = flag.Duration("duration", 0, "length of the measurement")
	killNode   = flag.String("kill", "", "shell command that kills node {}")
	pids       = flag.String("pids", "", "process ids of the brokers, comma-separated")
	bucket     = flag.String("bucket", "", "address of the S3 server behind `slow-bucket`")
	ctx        = context.Background()
)

// The flags of the queue loads.
var (
	useAMQP     = flag.Bool("amqp", false, "the brokers are RabbitMQ nodes")
	delayHeader = flag.Bool("delay-header", false, "enable the delay header for the group")
	waiting     = flag.Int("waiting", 0, "number of delayed records to write first")
)

// The flags of the small and bulk loads.
var (
	useNATS    = flag.Bool("nats", false, "the brokers are NATS servers")
	readFrom   = flag.String("read-from", "", "brokers of a mirror, from which a small load reads")
	inFlight   = flag.Int("in-flight", 1, "records that are sent and not yet received")
	records    = flag.Int("records", 1, "number of records of a bulk load")
	valueBytes = flag.Int("record-bytes", recordBytes, "size of their values, at least 8")
	valueFile  = flag.String("value-file", "", "file with the value of every record, instead of random ones")
	codec      = flag.String("codec", "none", "their compression")
	writeBack  = flag.Bool("write-back", false, "`produce` also measures until sync(2) returns")
)

// The flags of the keyed loads.
var (
	batch         = flag.Int("batch", 1, "records per batch of `keyed` with -rate=0")
	onlyPartition = flag.Int("partition", -1, "the partition that `replay` reads; -1 for all")
)

type figures map[string]float64

func main() {
	flag.Parse()
	if flag.Arg(0) == "long-link" { // serves a whole suite, so it has no time limit
		longLink()
		return
	}
	loads := map[string]func() figures{
		"transactions": transactions, "transform": transform, "failover": failover, "join": join, "updates": updates,
		"queue-throughput": queueThroughput, "queue-latency": queueLatency, "queue-failover": queueFailover,
		"queue-memory": queueMemory, "small-latency": smallLatency, "small-throughput": smallThroughput,
		"produce": bulkProduce, "consume": bulkConsume, "queue-fill": queueFill, "group-state": groupState,
		"idle-ids": idleIDs, "known-ids": knownIDs, "idle-producers": idleProducers, "slow-bucket": slowBucket,
		"keyed": keyed, "steady": steady, "replay": replay, "move": move, "await-leaders": awaitLeaders,
		"await-compaction": awaitCompaction, "await-retention": awaitRetention, "await-records": awaitRecords,
		"first-record": firstRecord, "metadata": metadata, "offsets-by-time": offsetsByTime,
	}
	load, found := loads[flag.Arg(0)]
	if !found {
		log.Fatalf("expected one of %v after the flags", slices.Sorted(maps.Keys(loads)))
	}
	time.AfterFunc(*warmUp+*duration+3*time.Minute, func() { log.Fatal("the load did not finish") })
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

// retry waits up to 30 s for a new topic or cluster to become usable.
func retry[T any](attempt func() (T, error)) T {
	for start := time.Now(); ; time.Sleep(100 * time.Millisecond) {
		if value, err := attempt(); err == nil || time.Since(start) > 30*time.Second {
			return must(value, err)
		}
	}
}

func options(more ...kgo.Opt) []kgo.Opt {
	return slices.Concat([]kgo.Opt{
		kgo.SeedBrokers(strings.Split(*bootstrap, ",")...),
		kgo.DefaultProduceTopic(*topic),
		kgo.RecordPartitioner(kgo.ManualPartitioner()),
		kgo.ProducerBatchCompression(kgo.NoCompression()),
		kgo.FetchIsolationLevel(kgo.ReadCommitted()),
		// The Java client's retry.backoff.ms. By default, franz-go waits up to 5 s for metadata.
		kgo.MetadataMinAge(100 * time.Millisecond),
		kgo.RetryBackoffFn(func(int) time.Duration { return 100 * time.Millisecond }),
		kgo.RequestRetries(1000),
	}, loginOptions(), more)
}

func newClient(more ...kgo.Opt) *kgo.Client {
	return must(kgo.NewClient(options(more...)...))
}

func newRecord(number int) *kgo.Record {
	return &kgo.Record{Value: make([]byte, recordBytes), Partition: int32(number % *partitions)}
}

func kill(node int32) {
	check(exec.Command("sh", "-c", strings.ReplaceAll(*killNode, "{}", fmt.Sprint(node))).Run())
}

// measureRate returns a counter's rate after the warm-up, and in the warm-up's last third.
func measureRate(counter *atomic.Int64) figures {
	rateOver := func(period time.Duration) float64 {
		before, start := counter.Load(), time.Now()
		time.Sleep(period)
		return float64(counter.Load()-before) / time.Since(start).Seconds()
	}
	result := figures{}
	if *warmUp > 0 {
		time.Sleep(*warmUp * 2 / 3)
		result["warm_up_per_second"] = rateOver(*warmUp / 3)
	}
	result["per_second"] = rateOver(*duration)
	return result
}

// An openLoop sends records on a fixed schedule. Latency runs from the scheduled time, or from the
// generator's wake-up if that was later. So it omits a late timer, but includes a send that blocks.
type openLoop struct {
	start     time.Time
	count     int
	stopped   atomic.Bool
	mutex     sync.Mutex
	latencies []float64
	// For each record that was sent, how long after its scheduled time the generator woke up.
	lateness []time.Duration
}

func newOpenLoop() *openLoop {
	count := int((*warmUp + *duration).Seconds() * float64(*rate))
	// Written in advance, so that the load has no page faults.
	lateness := slices.Repeat([]time.Duration{1}, count)[:0]
	return &openLoop{start: time.Now(), count: count, lateness: lateness}
}

func (loop *openLoop) due(number int) time.Time {
	return loop.start.Add(time.Duration(number) * time.Second / time.Duration(*rate))
}

func (loop *openLoop) run(send func(number int)) {
	timer, woken := newPreciseTimer(), time.Now()
	for number := 0; number < loop.count && !loop.stopped.Load(); number++ {
		due := loop.due(number)
		if time.Now().Before(due) {
			timer.sleepUntil(due)
			woken = time.Now()
		}
		loop.mutex.Lock()
		loop.lateness = append(loop.lateness, max(0, woken.Sub(due)))
		loop.mutex.Unlock()
		send(number)
	}
}

func (loop *openLoop) arrived(number int) { loop.measure(number, &loop.latencies) }

// measure appends the record's age in ms, unless it belongs to the warm-up.
func (loop *openLoop) measure(number int, ages *[]float64) {
	loop.mutex.Lock()
	defer loop.mutex.Unlock()
	if due := loop.due(number); due.Sub(loop.start) >= *warmUp {
		*ages = append(*ages, (time.Since(due)-loop.lateness[number]).Seconds()*1000)
	}
}

func (loop *openLoop) percentiles() figures {
	loop.mutex.Lock()
	defer loop.mutex.Unlock()
	sorted := slices.Sorted(slices.Values(loop.latencies))
	return figures{"p50": sorted[len(sorted)/2], "p99": sorted[len(sorted)*99/100]}
}
