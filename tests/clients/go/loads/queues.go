package main

// The loads of the `queues` suite, written once for share groups and quorum queues.

import (
	"encoding/binary"
	"fmt"
	"log"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// prefetch is the number of records that a consumer holds. Sixteen consumers stay within
	// Kafka's default of 2,000 locks per partition.
	prefetch = 120
	// backlog bounds the records that are sent and not yet acknowledged by a consumer.
	backlog = 10_000
	// probe is the number of a record that is not measured.
	probe = -1
)

type queue interface {
	// send does not wait for the broker's confirmation. A refusal is fatal.
	send(number int)
	// consume starts a consumer that acknowledges every record, and returns when it has joined.
	consume(received func(number int))
	// prepareFailover returns the leader's node id. Call it before the other methods.
	prepareFailover() int32
	// close flushes all acknowledgements.
	close()
}

func newQueue() queue {
	if *useAMQP {
		return newQuorumQueue()
	}
	q := newShareQueue(*topic)
	sendWaiting(q.producer, numbered(0))
	return q
}

func numbered(number int) []byte {
	value := make([]byte, recordBytes)
	binary.BigEndian.PutUint64(value, uint64(number))
	return value
}

func numberOf(value []byte) int { return int(binary.BigEndian.Uint64(value)) }

// startConsumers returns when all consumers have joined and a probe has been delivered.
func startConsumers(q queue, received func(number int)) {
	var ready sync.WaitGroup
	ready.Add(1)
	probed := sync.OnceFunc(ready.Done)
	for range *clients {
		ready.Go(func() {
			q.consume(func(number int) {
				if number == probe {
					probed()
				} else {
					received(number)
				}
			})
		})
	}
	q.send(probe)
	ready.Wait()
}

// A window holds the records that are sent and not yet received.
type window struct {
	numbers sync.Map
	slots   chan struct{}
}

func newWindow(size int) *window { return &window{slots: make(chan struct{}, size)} }

func (w *window) add(number int) {
	w.slots <- struct{}{}
	w.numbers.Store(number, nil)
}

func (w *window) remove(number int) {
	if _, found := w.numbers.LoadAndDelete(number); !found {
		log.Fatalf("record %d was delivered twice or early", number)
	}
	<-w.slots
}

func (w *window) awaitEmpty() {
	for range cap(w.slots) {
		w.slots <- struct{}{}
	}
}

// queueThroughput sends records as fast as the consumers acknowledge them.
func queueThroughput() figures {
	q := newQueue()
	defer q.close()
	pending := newWindow(backlog)
	var count atomic.Int64
	startConsumers(q, func(number int) {
		pending.remove(number)
		count.Add(1)
	})
	result := make(chan figures, 1)
	before := brokerCPU()
	go func() { result <- measureRate(&count) }()
	for number := 0; len(result) == 0; number++ {
		pending.add(number)
		q.send(number)
	}
	pending.awaitEmpty()
	found := <-result
	found["cpu_s_per_record"] = (brokerCPU() - before) / float64(count.Load())
	return found
}

func queueLatency() figures {
	q := newQueue()
	defer q.close()
	loop := newOpenLoop()
	pending := newWindow(loop.count)
	startConsumers(q, func(number int) {
		loop.arrived(number)
		pending.remove(number)
	})
	loop.start = time.Now()
	loop.run(func(number int) {
		pending.add(number)
		q.send(number)
	})
	pending.awaitEmpty()
	return loop.percentiles()
}

// queueFailover kills the leader, and measures the time until a record sent later is delivered.
func queueFailover() figures {
	const interval, sentBefore, sentPerConsumer = 10 * time.Millisecond, 100, 200
	q := newQueue()
	leader := q.prepareFailover()
	delivered := make(chan struct{})
	finish := sync.OnceFunc(func() { close(delivered) })
	received := func(number int) {
		if number >= sentBefore {
			finish()
		}
	}
	startConsumers(q, received)
	var start time.Time
	for number := 0; ; number++ {
		if number == sentBefore {
			start = time.Now()
			kill(leader)
		}
		// Kafka can redirect a consumer to the dead leader, and franz-go then never leaves it.
		if number > sentBefore && (number-sentBefore)%sentPerConsumer == 0 {
			go q.consume(received)
		}
		q.send(number)
		select {
		case <-delivered:
			return figures{"seconds": time.Since(start).Seconds(), "node": float64(leader)}
		case <-time.After(interval):
		}
	}
}

// queueMemory measures the growth of all brokers as more groups read the same waiting records.
// The first group is not counted, because it also fills caches and buffers.
func queueMemory() figures {
	const groups = 4
	early := func(int) { log.Fatal("a waiting record was delivered") }
	startConsumers(newQueue(), early)
	before := settledMemory()
	for group := range groups {
		startConsumers(newShareQueue(fmt.Sprint(*topic, "-", group)), early)
	}
	return figures{"bytes": (settledMemory() - before) / float64(groups**waiting)}
}

// settledMemory is the anonymous memory of all brokers, in bytes.
func settledMemory() (total float64) {
	time.Sleep(5 * time.Second) // for state writes, and for the allocator to return free pages
	for pid := range strings.SplitSeq(*pids, ",") {
		_, rest, _ := strings.Cut(string(must(os.ReadFile("/proc/"+pid+"/status"))), "RssAnon:")
		var kibibytes float64
		must(fmt.Sscan(rest, &kibibytes))
		total += 1024 * kibibytes
	}
	return total
}
