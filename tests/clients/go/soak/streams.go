package main

// Workloads whose reader must receive each record exactly once.

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// newReader fails instead of skipping records that retention has deleted. Without AtStart, it would
// start at the log end, although franz-go documents otherwise.
func newReader(topic string) *kgo.Client {
	return newClient(kgo.ConsumeTopics(topic), kgo.ConsumeResetOffset(kgo.NoResetOffset().AtStart()))
}

// fetchError ignores reports of lost records in the topics with transactions. franz-go takes its
// leader epoch only from the records that it returns, so it reports a loss if a new epoch begins
// with markers or aborted records. The workloads detect a real loss themselves.
func fetchError(fetches kgo.Fetches) error {
	for _, failed := range fetches.Errors() {
		_, isLoss := errors.AsType[*kgo.ErrDataLoss](failed.Err)
		if !isLoss || failed.Topic != "transactions" && failed.Topic != "compacted" {
			return failed.Err
		}
	}
	return nil
}

// read never returns. If `ordered`, the ids in each partition must increase.
func read(l *ledger, reader *kgo.Client, ordered bool) {
	last := map[int32]int{}
	for {
		fetches := reader.PollFetches(ctx)
		if !l.check(fetchError(fetches)) {
			time.Sleep(100 * time.Millisecond)
		}
		for record := range fetches.RecordsAll() {
			id := idOf(record)
			if !l.receive(id) {
				l.check(fmt.Errorf("%s is a duplicate, aborted or damaged", describe(record)))
			} else if ordered && id < last[record.Partition] {
				l.check(fmt.Errorf("%s follows record %d", describe(record), last[record.Partition]))
			}
			last[record.Partition] = id
		}
	}
}

func stream(l *ledger, writer, reader *kgo.Client, topic string, perSecond float64) {
	go read(l, reader, true)
	paced(perSecond, func(id int) {
		l.expect(id)
		writer.Produce(ctx, newRecord(topic, id), l.acknowledged)
	})
	attempt(l, writer.Flush)
}

// keyed partitions by key, which gives batches of one or two records.
func keyed(l *ledger) { stream(l, newClient(), newReader("keyed"), "keyed", 300) }

// tiering pauses its reader for longer than the local retention, so that it reads from the bucket.
func tiering(l *ledger) {
	reader := newReader("tiered")
	go func() {
		for pause(*expiry / 3) {
			reader.PauseFetchTopics("tiered")
			pause(*expiry * 2 / 3)
			reader.ResumeFetchTopics("tiered")
		}
	}()
	stream(l, newClient(kgo.ProducerLinger(50*time.Millisecond)), reader, "tiered", 500)
}

// mirror writes to the source and reads the copy.
func mirror(l *ledger) {
	writer := newClient(kgo.SeedBrokers(strings.Split(*source, ",")...), kgo.ProducerLinger(50*time.Millisecond))
	stream(l, writer, newReader("mirrored"), "mirrored", 300)
}

// batch returns the records of task `number`. Readers must receive them only if `visible`.
func batch(l *ledger, topic string, number int, visible bool) (records []*kgo.Record) {
	const size = 5
	for id := number * size; id < (number+1)*size; id++ {
		if visible {
			l.expect(id)
		}
		records = append(records, newRecord(topic, id))
	}
	return records
}

// producers leaves a producer id behind with each task.
func producers(l *ledger) {
	go read(l, newReader("producers"), false)
	overlapping(l, 5, func(limited context.Context, number int) error {
		client := newClient()
		defer client.Close()
		return client.ProduceSync(limited, batch(l, "producers", number, true)...).FirstErr()
	})
}

// transactions leaves a transactional id behind with each task. Some tasks abort, and a few leave
// their transaction to time out.
func transactions(l *ledger) {
	go read(l, newReader("transactions"), false)
	overlapping(l, 4, func(limited context.Context, number int) error {
		commits, abandons := number%5 != 4, number%50 == 49
		timeout := patience
		if abandons {
			timeout = *expiry / 4
		}
		client := newClient(kgo.TransactionalID(fmt.Sprint("soak-", number)), kgo.TransactionTimeout(timeout))
		defer client.Close()
		err := writeTransaction(limited, client, batch(l, "transactions", number, commits))
		if err != nil || abandons {
			return err
		}
		return client.EndTransaction(limited, kgo.TransactionEndTry(commits))
	})
}

// writeTransaction leaves the transaction open.
func writeTransaction(limited context.Context, client *kgo.Client, records []*kgo.Record) error {
	if err := client.BeginTransaction(); err != nil {
		return err
	}
	return client.ProduceSync(limited, records...).FirstErr()
}
