package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// A shareQueue is a share group on partition 0 of the topic.
type shareQueue struct {
	group           string
	producer        *kgo.Client
	consumers       sync.WaitGroup
	running         context.Context
	stop            context.CancelFunc
	expectsFailover bool
}

func newShareQueue(group string) *shareQueue {
	q := &shareQueue{group: group, producer: newClient(kgo.ProducerLinger(0), kgo.ProducerBatchMaxBytes(64<<10))}
	q.running, q.stop = context.WithCancel(ctx)
	q.configure("share.auto.offset.reset", "earliest")
	if *delayHeader {
		q.configure("rookery.share.delay.header.enable", "true")
	}
	time.Sleep(500 * time.Millisecond) // for the configs to reach the leader
	return q
}

func (q *shareQueue) configure(name, value string) {
	request := kmsg.IncrementalAlterConfigsRequest{Resources: []kmsg.IncrementalAlterConfigsRequestResource{{
		ResourceType: kmsg.ConfigResourceTypeGroupConfig,
		ResourceName: q.group,
		Configs:      []kmsg.IncrementalAlterConfigsRequestResourceConfig{{Name: name, Value: &value}},
	}}}
	check(kerr.ErrorForCode(must(request.RequestWith(ctx, q.producer)).Resources[0].ErrorCode))
}

func (q *shareQueue) send(number int) {
	q.producer.Produce(ctx, &kgo.Record{Value: numbered(number)}, acknowledged)
}

// sendWaiting writes records with random due times, so that the broker cannot merge their state.
func sendWaiting(producer *kgo.Client, value []byte) {
	for range *waiting {
		due := time.Now().Add(time.Hour + rand.N(22*time.Hour)).UnixMilli()
		headers := []kgo.RecordHeader{{Key: "rookery.deliver.at", Value: fmt.Append(nil, due)}}
		producer.Produce(ctx, &kgo.Record{Value: value, Headers: headers}, acknowledged)
	}
	check(producer.Flush(ctx))
}

// queueFill writes the delayed records, and then due ones in batches of -in-flight. The records of
// each key are consecutive.
func queueFill() figures {
	compression := kgo.ProducerBatchCompression(kgo.ZstdCompression())
	sendWaiting(newClient(compression), []byte("later"))
	producer := newClient(compression, kgo.ManualFlushing(), kgo.MaxBufferedRecords(*inFlight+1))
	for number := range *records {
		key := fmt.Append(nil, number**keys / *records)
		producer.Produce(ctx, &kgo.Record{Key: key, Value: fmt.Appendf(nil, "%064b", rand.Uint64())}, acknowledged)
		if (number+1)%*inFlight == 0 {
			check(producer.Flush(ctx))
		}
	}
	check(producer.Flush(ctx))
	return figures{}
}

// onShareFetch is a client hook that runs for each ShareFetch request.
type onShareFetch func()

func (hook onShareFetch) OnBrokerWrite(_ kgo.BrokerMetadata, key int16, _ int, _, _ time.Duration, _ error) {
	if kmsg.Key(key) == kmsg.ShareFetch {
		hook()
	}
}

func (q *shareQueue) consume(received func(number int)) {
	joined := make(chan struct{})
	client := newClient(kgo.ShareGroup(q.group), kgo.ConsumeTopics(*topic), kgo.ShareMaxRecords(prefetch),
		// As in the Java client: one fetch per poll, with the previous poll's acknowledgements.
		kgo.MaxConcurrentFetches(0), kgo.FetchMaxWait(500*time.Millisecond),
		kgo.WithHooks(onShareFetch(sync.OnceFunc(func() { close(joined) }))),
		kgo.ShareAckCallback(func(_ *kgo.Client, results kgo.ShareAckResults) { q.check(results.Error()) }))
	q.consumers.Go(func() {
		defer client.Close()
		for q.running.Err() == nil {
			fetches := client.PollFetches(q.running)
			q.check(fetches.Err())
			client.MarkAcks(kgo.AckAccept)
			for record := range fetches.RecordsAll() {
				received(numberOf(record.Value))
			}
		}
		check(client.FlushAcks(ctx))
	})
	<-joined
}

func (q *shareQueue) check(err error) {
	if !q.expectsFailover && !errors.Is(err, context.Canceled) {
		check(err)
	}
}

func (q *shareQueue) prepareFailover() int32 {
	q.expectsFailover = true
	details := must(kadm.NewClient(q.producer).ListTopics(ctx, *topic))[*topic]
	check(details.Err)
	return details.Partitions[0].Leader
}

func (q *shareQueue) close() {
	check(q.producer.Flush(ctx))
	q.stop()
	q.consumers.Wait()
}
