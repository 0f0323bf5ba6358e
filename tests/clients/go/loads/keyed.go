package main

// The producers and the consumer of the `disk-*` suites.

import (
	"encoding/binary"
	"fmt"
	"io"
	"log"
	"math/rand/v2"
	"os"
	"slices"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

var randomBytes = rand.NewChaCha8([32]byte{})

// keyedRecord has an incompressible value. Its key is unique, or with -keys a random one of those
// that belong to its partition.
func keyedRecord(number int) *kgo.Record {
	record := newRecord(number)
	key := number
	if *keys > 1 {
		perPartition := max(1, *keys / *partitions)
		key = int(record.Partition)*perPartition + rand.IntN(perPartition)
	}
	record.Key = binary.BigEndian.AppendUint64(nil, uint64(key))
	must(randomBytes.Read(record.Value))
	return record
}

type batchCounter struct{ atomic.Int64 }

func (count *batchCounter) OnProduceBatchWritten(kgo.BrokerMetadata, string, int32, kgo.ProduceBatchMetrics) {
	count.Add(1)
}

// keyed writes to the partitions in turn: single records at -rate, or with -rate=0 one batch per
// partition at a time. A slow broker gets no larger batches than a fast one.
func keyed() figures {
	var batches batchCounter
	start := time.Now()
	if *rate > 0 {
		client := newClient(kgo.WithHooks(&batches), kgo.ProducerLinger(0), kgo.ProducerBatchMaxBytes(2*recordBytes))
		loop := &openLoop{start: start, count: *records}
		loop.run(func(number int) { client.Produce(ctx, keyedRecord(number), acknowledged) })
		check(client.Flush(ctx))
	} else {
		round := *partitions * *batch
		client := newClient(kgo.WithHooks(&batches), kgo.ManualFlushing(), kgo.MaxBufferedRecords(round+1))
		for number := range *records {
			client.Produce(ctx, keyedRecord(number), acknowledged)
			if (number+1)%round == 0 {
				check(client.Flush(ctx))
			}
		}
		check(client.Flush(ctx))
	}
	seconds := time.Since(start).Seconds()
	return figures{"records": float64(*records), "batches": float64(batches.Load()), "seconds": seconds}
}

// steady prints a line once it is connected, then measures acknowledgements until its input ends.
func steady() figures {
	client := newClient(kgo.ProducerLinger(0), kgo.MaxBufferedRecords(1_000_000))
	for number := range *partitions {
		client.Produce(ctx, keyedRecord(number), acknowledged)
	}
	check(client.Flush(ctx))
	loop := newOpenLoop()
	go func() {
		must(io.Copy(io.Discard, os.Stdin))
		loop.stopped.Store(true)
	}()
	fmt.Println("started")
	loop.run(func(number int) {
		client.Produce(ctx, keyedRecord(number), func(_ *kgo.Record, err error) {
			check(err)
			loop.arrived(number)
		})
	})
	check(client.Flush(ctx))
	if len(loop.latencies) == 0 {
		log.Fatal("the load was stopped during its warm-up")
	}
	result := loop.percentiles()
	result["maximum"] = slices.Max(loop.latencies)
	result["seconds"] = float64(len(loop.latencies)) / float64(*rate)
	return result
}

// replay reads the unique keys of `keyed` from the topic or from -partition, and fails unless each
// is at its offset.
func replay() figures {
	// A long poll for finished partitions would delay those that join the fetch later.
	client := newClient(kgo.FetchIsolationLevel(kgo.ReadUncommitted()), kgo.FetchMaxWait(10*time.Millisecond))
	ends := must(kadm.NewClient(client).ListEndOffsets(ctx, *topic))
	check(ends.Error())
	next := make([]int, len(ends[*topic]))
	starts := map[int32]kgo.Offset{}
	var missing int64
	ends.Each(func(end kadm.ListedOffset) {
		if *onlyPartition < 0 || int(end.Partition) == *onlyPartition {
			starts[end.Partition] = kgo.NewOffset().At(0)
			missing += end.Offset
		}
	})
	bytes := 0
	before, start := brokerCPU(), time.Now()
	client.AddConsumePartitions(map[string]map[int32]kgo.Offset{*topic: starts})
	for missing > 0 {
		fetches := client.PollFetches(ctx)
		check(fetches.Err())
		for record := range fetches.RecordsAll() {
			if expected := next[record.Partition]*len(next) + int(record.Partition); numberOf(record.Key) != expected {
				log.Fatalf("received key %d instead of %d", numberOf(record.Key), expected)
			}
			next[record.Partition]++
			bytes += len(record.Key) + len(record.Value)
			missing--
		}
	}
	return figures{"bytes": float64(bytes), "seconds": time.Since(start).Seconds(), "cpu_s": brokerCPU() - before}
}
