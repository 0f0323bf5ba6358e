package main

import (
	"context"
	"encoding/binary"
	"fmt"
	"log"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

func acknowledged(_ *kgo.Record, err error) { check(err) }

// commit writes and commits one transaction of ten records.
func commit(client *kgo.Client) {
	check(client.BeginTransaction())
	for number := range 10 {
		client.Produce(ctx, newRecord(number), acknowledged)
	}
	check(client.Flush(ctx))
	check(client.EndTransaction(ctx, kgo.TryCommit))
}

// transactions counts the commits of producers that run transactions back to back.
func transactions() figures {
	var commits atomic.Int64
	var done atomic.Bool
	var producers sync.WaitGroup
	for number := range *clients {
		client := newClient(kgo.TransactionalID(fmt.Sprint(*topic, "-", number)))
		commit(client)
		producers.Go(func() {
			for !done.Load() {
				commit(client)
				commits.Add(1)
			}
		})
	}
	measured := measureRate(&commits)
	done.Store(true)
	producers.Wait()
	return measured
}

// transform copies records with one transaction per poll, and measures their time from the input
// to a read_committed consumer of the output.
func transform() figures {
	session := must(kgo.NewGroupTransactSession(
		options(kgo.TransactionalID(*topic), kgo.ConsumerGroup(*topic), kgo.ConsumeTopics(*topic))...))
	go func() {
		for {
			fetches := session.PollFetches(ctx)
			check(fetches.Err())
			check(session.Begin())
			for in := range fetches.RecordsAll() {
				session.Produce(ctx, &kgo.Record{Topic: *output, Partition: in.Partition, Value: in.Value}, acknowledged)
			}
			must(session.End(ctx, kgo.TryCommit))
		}
	}()
	source := newClient(kgo.ProducerLinger(0))
	sink := newClient(kgo.ConsumeTopics(*output))
	// The schedule starts once the group has formed.
	source.Produce(ctx, newRecord(0), acknowledged)
	for sink.PollFetches(ctx).NumRecords() == 0 {
	}
	loop := newOpenLoop()
	go loop.run(func(number int) {
		record := newRecord(number)
		binary.BigEndian.PutUint32(record.Value, uint32(number))
		source.Produce(ctx, record, acknowledged)
	})
	for seen := map[int]bool{}; len(seen) < loop.count; {
		fetches := sink.PollFetches(ctx)
		check(fetches.Err())
		for record := range fetches.RecordsAll() {
			number := int(binary.BigEndian.Uint32(record.Value))
			if seen[number] {
				log.Fatalf("record %d is in the output twice", number)
			}
			seen[number] = true
			loop.arrived(number)
		}
	}
	return loop.percentiles()
}

// failover kills the producer's coordinator, and measures the time until the next commit.
func failover() figures {
	client := newClient(kgo.TransactionalID(*topic))
	for range 20 {
		commit(client)
	}
	coordinator := kadm.NewClient(client).FindTxnCoordinators(ctx, *topic)[*topic]
	check(coordinator.Err)
	start := time.Now()
	kill(coordinator.NodeID)
	commit(client)
	return figures{"seconds": time.Since(start).Seconds(), "node": float64(coordinator.NodeID)}
}

// join times how long a KIP-848 group takes to form. The warm-up forms and deletes the same group,
// so that it exercises the same coordinator.
func join() figures {
	admin := kadm.NewClient(newClient())
	// Load __consumer_offsets, and wait until every partition has its leader.
	_, _ = admin.FetchOffsets(ctx, *topic)
	for must(admin.ListEndOffsets(ctx, *topic)).Error() != nil {
		time.Sleep(100 * time.Millisecond)
	}
	for start := time.Now(); time.Since(start) < *warmUp; {
		log.Printf("warm-up: the group formed in %.2f s", formGroup().Seconds())
		must(admin.DeleteGroup(ctx, *topic))
	}
	return figures{"seconds": formGroup().Seconds()}
}

// formGroup starts all members at once, and returns the time until each has its share. The
// members then leave.
func formGroup() time.Duration {
	var members []*kgo.Client
	var mutex sync.Mutex
	owned := make([]int, *clients)
	balanced := make(chan struct{})
	finish := sync.OnceFunc(func() { close(balanced) })
	start := time.Now()
	for member := range *clients {
		count := func(sign int) func(context.Context, *kgo.Client, map[string][]int32) {
			return func(_ context.Context, _ *kgo.Client, changed map[string][]int32) {
				mutex.Lock()
				defer mutex.Unlock()
				owned[member] += sign * len(changed[*topic])
				if slices.Min(owned) == *partitions / *clients {
					finish()
				}
			}
		}
		client := newClient(kgo.ConsumerGroup(*topic), kgo.ConsumeTopics(*topic), kgo.ServerSideBalancer(),
			kgo.OnPartitionsAssigned(count(1)), kgo.OnPartitionsRevoked(count(-1)), kgo.OnPartitionsLost(count(-1)))
		members = append(members, client)
	}
	<-balanced
	elapsed := time.Since(start)
	var leaving sync.WaitGroup
	for _, client := range members {
		leaving.Go(client.Close)
	}
	leaving.Wait()
	return elapsed
}

// updates writes every key once and then random keys, and measures the time to acknowledgement.
func updates() figures {
	client := newClient(kgo.ProducerLinger(5*time.Millisecond), kgo.MaxBufferedRecords(100_000))
	loop := newOpenLoop()
	// Allocations during the load would add garbage collection and page faults to the latencies.
	value := make([]byte, recordBytes)
	loop.latencies = slices.Repeat([]float64{1}, loop.count)[:0]
	delays := slices.Repeat([]float64{1}, loop.count)[:0]
	loop.run(func(number int) {
		loop.measure(number, &delays)
		key := number
		if number >= *keys {
			key = rand.IntN(*keys)
		}
		record := &kgo.Record{Value: value, Partition: int32(key % *partitions)}
		record.Key = binary.BigEndian.AppendUint64(nil, uint64(key))
		client.Produce(ctx, record, func(_ *kgo.Record, err error) {
			check(err)
			loop.arrived(number)
		})
	})
	check(client.Flush(ctx))
	result := loop.percentiles()
	result["p99 of the load's own delay"] = (&openLoop{latencies: delays}).percentiles()["p99"]
	// Unlike the overall p99, this does not depend on a few stalls.
	var bySecond []float64
	for second := range slices.Chunk(loop.latencies, *rate) {
		bySecond = append(bySecond, (&openLoop{latencies: second}).percentiles()["p99"])
	}
	result["p99 of the median second"] = (&openLoop{latencies: bySecond}).percentiles()["p50"]
	result["maximum"] = slices.Max(loop.latencies)
	return result
}
