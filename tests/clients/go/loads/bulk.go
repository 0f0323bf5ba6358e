package main

// The franz-go loads of the suites `produce`, `consume` and `cold`.

import (
	"crypto/rand"
	"encoding/binary"
	"errors"
	"log"
	"os"
	"sync"
	"syscall"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

// bulkInFlight bounds the unacknowledged bytes, as the default of `rookery bench` does.
const bulkInFlight = 16 << 20

var codecs = map[string]kgo.CompressionCodec{
	"none": kgo.NoCompression(), "gzip": kgo.GzipCompression(), "snappy": kgo.SnappyCompression(),
	"lz4": kgo.Lz4Compression(), "zstd": kgo.ZstdCompression(),
}

// storedRecords is the sum of the topic's end offsets.
func storedRecords(client *kgo.Client) int64 {
	return retry(func() (total int64, err error) {
		offsets, err := kadm.NewClient(client).ListEndOffsets(ctx, *topic)
		offsets.Each(func(end kadm.ListedOffset) { total += end.Offset })
		return total, errors.Join(err, offsets.Error())
	})
}

// measureBulk times a transfer of `copies` times the records.
func measureBulk(copies int, transfer func()) figures {
	brokers, client, start := brokerCPU(), cpuSeconds(0), time.Now()
	transfer()
	gigabytes := float64(copies) * float64(*records) * float64(*valueBytes) / 1e9
	return figures{
		"mb_per_s":            1000 * gigabytes / time.Since(start).Seconds(),
		"cpu_s_per_gb":        (brokerCPU() - brokers) / gigabytes,
		"client_cpu_s_per_gb": (cpuSeconds(0) - client) / gigabytes,
	}
}

// bulkProduce fills an empty topic, with franz-go's default batch size and partitioner.
func bulkProduce() figures {
	compression, found := codecs[*codec]
	if !found {
		log.Fatalf("unknown codec %q", *codec)
	}
	var fixed []byte
	if *valueFile != "" {
		fixed = must(os.ReadFile(*valueFile))
	}
	// Records are reused, because the client shares the processors with the brokers.
	free := make(chan *kgo.Record, max(1, bulkInFlight / *valueBytes))
	for range cap(free) {
		value := make([]byte, *valueBytes)
		must(rand.Read(value[:len(value)/2])) // compression removes the other half
		copy(value, fixed)
		free <- &kgo.Record{Value: value}
	}
	release := func(record *kgo.Record, err error) {
		check(err)
		free <- record
	}
	client := newClient(kgo.ProducerBatchCompression(compression),
		kgo.MaxBufferedRecords(cap(free)+1), kgo.RecordPartitioner(kgo.UniformBytesPartitioner(64<<10, true, true, nil)))
	_, _, err := client.ProducerID(ctx)
	check(err)
	start := time.Now()
	result := measureBulk(1, func() {
		for number := range *records {
			record := <-free
			*record = kgo.Record{Value: record.Value}
			if fixed == nil {
				binary.BigEndian.PutUint64(record.Value, uint64(number))
			}
			client.Produce(ctx, record, release)
		}
		check(client.Flush(ctx))
	})
	if *writeBack {
		syscall.Sync()
		result["synced_mb_per_s"] = float64(*records) * float64(*valueBytes) / 1e6 / time.Since(start).Seconds()
	}
	if stored := storedRecords(client); stored != int64(*records) {
		log.Fatalf("the topic has %d records instead of %d", stored, *records)
	}
	return result
}

// bulkConsume reads what bulkProduce wrote. Each of the clients reads all of it, at the same time.
func bulkConsume() figures {
	return measureBulk(*clients, func() {
		var consumers sync.WaitGroup
		for range *clients {
			consumers.Go(consumeAll)
		}
		consumers.Wait()
	})
}

func consumeAll() {
	seen := make([]bool, *records)
	client := newClient(kgo.ConsumeTopics(*topic), kgo.FetchIsolationLevel(kgo.ReadUncommitted()))
	for missing := len(seen); missing > 0; {
		fetches := client.PollFetches(ctx)
		check(fetches.Err())
		for record := range fetches.RecordsAll() {
			number := numberOf(record.Value)
			if number < 0 || number >= len(seen) || seen[number] {
				log.Fatalf("record %d was delivered twice or never sent", number)
			}
			seen[number] = true
			missing--
		}
	}
}
