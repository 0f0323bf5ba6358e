package main

// The loads of the `small` suite, written once for a Kafka partition and a JetStream stream.

import (
	"cmp"
	"log"
	"strings"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// A stream is an ordered log with one producer and one consumer, which starts at the log's end.
type stream interface {
	// send does not wait for the broker's acknowledgement. A refusal is fatal.
	send(number int)
	// close waits for all acknowledgements, and returns the number of batches that were sent.
	close() int64
}

// A sequence sends numbered records, and fails unless each arrives once and in order.
type sequence struct {
	stream   stream
	received atomic.Int64
	probes   chan struct{}
}

func newSequence(arrived func(number int)) *sequence {
	s := &sequence{probes: make(chan struct{})}
	verify := func(number int) {
		if number == probe {
			s.probes <- struct{}{}
			return
		}
		if expected := s.received.Add(1) - 1; int64(number) != expected {
			log.Fatalf("received record %d instead of %d", number, expected)
		}
		arrived(number)
	}
	if *useNATS {
		s.stream = newJetStream(verify)
	} else {
		s.stream = newPartitionStream(verify)
	}
	s.await(0)
	return s
}

// await sends a probe after the last record, so that losing or repeating that record fails too.
func (s *sequence) await(sent int) {
	s.stream.send(probe)
	<-s.probes
	if received := s.received.Load(); received != int64(sent) {
		log.Fatalf("received %d of %d records", received, sent)
	}
}

// smallLatency sends single records at a fixed rate. Only its counts include the warm-up.
func smallLatency() figures {
	loop := newOpenLoop()
	s := newSequence(loop.arrived)
	firstMeasured := int(warmUp.Seconds() * float64(*rate))
	var before float64
	loop.start = time.Now()
	loop.run(func(number int) {
		if number == firstMeasured {
			before = brokerCPU()
		}
		s.stream.send(number)
	})
	s.await(loop.count)
	used := brokerCPU() - before
	result := loop.percentiles()
	result["cpu_s_per_record"] = used / float64(loop.count-firstMeasured)
	result["records"] = float64(loop.count + 2) // with the probes
	result["batches"] = float64(s.stream.close())
	return result
}

// smallThroughput keeps a fixed number of records between the producer and the consumer.
func smallThroughput() figures {
	slots := make(chan struct{}, *inFlight)
	s := newSequence(func(int) { <-slots })
	defer s.stream.close()
	result := make(chan figures, 1)
	go func() { result <- measureRate(&s.received) }()
	sent := 0
	for ; len(result) == 0; sent++ {
		slots <- struct{}{}
		s.stream.send(sent)
	}
	s.await(sent)
	return <-result
}

// A partitionStream is partition 0 of the topic.
type partitionStream struct {
	producer *kgo.Client
	batches  batchCounter
}

func newPartitionStream(received func(number int)) *partitionStream {
	s := &partitionStream{}
	s.producer = newClient(kgo.ProducerLinger(0), kgo.WithHooks(&s.batches))
	start := map[string]map[int32]kgo.Offset{*topic: {0: kgo.NewOffset().At(storedRecords(s.producer))}}
	brokers := kgo.SeedBrokers(strings.Split(cmp.Or(*readFrom, *bootstrap), ",")...)
	consumer := newClient(brokers, kgo.ConsumePartitions(start), kgo.FetchIsolationLevel(kgo.ReadUncommitted()))
	go func() {
		for {
			fetches := consumer.PollFetches(ctx)
			check(fetches.Err())
			for record := range fetches.RecordsAll() {
				received(numberOf(record.Value))
			}
		}
	}()
	return s
}

func (s *partitionStream) send(number int) {
	s.producer.Produce(ctx, &kgo.Record{Value: numbered(number)}, acknowledged)
}

func (s *partitionStream) close() int64 {
	check(s.producer.Flush(ctx))
	return s.batches.Load()
}
