package main

import (
	"crypto/rand"
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"log"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

const problemsLoggedMax = 100

// A ledger counts a workload's progress and problems, and holds its unread records.
type ledger struct {
	name     string
	mutex    sync.Mutex
	unread   map[int]time.Time
	done     int
	problems int
	first    string
}

type status struct {
	Done         int     `json:"done"`
	OldestUnread float64 `json:"oldest_unread_s"`
	Problems     int     `json:"problems"`
	FirstProblem string  `json:"first_problem"`
}

func newLedger(name string) *ledger { return &ledger{name: name, unread: map[int]time.Time{}} }

// expect announces a record before a reader can see it.
func (l *ledger) expect(id int) {
	l.mutex.Lock()
	defer l.mutex.Unlock()
	l.unread[id] = time.Now()
}

// receive returns false if the record was not expected, or was received before.
func (l *ledger) receive(id int) bool {
	l.mutex.Lock()
	defer l.mutex.Unlock()
	_, expected := l.unread[id]
	if expected {
		delete(l.unread, id)
		l.done++
	}
	return expected
}

// complete counts work that has no record to read.
func (l *ledger) complete() {
	l.mutex.Lock()
	defer l.mutex.Unlock()
	l.done++
}

// check counts an error as a problem, and returns whether there was none.
func (l *ledger) check(err error) bool {
	if err == nil {
		return true
	}
	l.mutex.Lock()
	defer l.mutex.Unlock()
	if l.problems++; l.problems == 1 {
		l.first = err.Error()
	}
	if l.problems <= problemsLoggedMax {
		log.Printf("%s: %v", l.name, err)
	}
	return false
}

func (l *ledger) acknowledged(_ *kgo.Record, err error) { l.check(err) }

func (l *ledger) status() status {
	l.mutex.Lock()
	defer l.mutex.Unlock()
	result := status{Done: l.done, Problems: l.problems, FirstProblem: l.first}
	for _, since := range l.unread {
		result.OldestUnread = max(result.OldestUnread, time.Since(since).Seconds())
	}
	return result
}

// drain waits for the unread records. Those that remain at the deadline are a problem.
func (l *ledger) drain(deadline time.Time) {
	for l.status().OldestUnread > 0 && time.Now().Before(deadline) {
		time.Sleep(100 * time.Millisecond)
	}
	l.mutex.Lock()
	ids := slices.Sorted(maps.Keys(l.unread))
	l.mutex.Unlock()
	if len(ids) > 0 {
		l.check(fmt.Errorf("%d records were never read, starting with %v", len(ids), ids[:min(len(ids), 5)]))
	}
}

// newRecord has a value of a checksum, the id and random bytes. The sizes lie on both sides of the
// 512 bytes below which a broker stores a compacted topic's batch in its index.
func newRecord(topic string, id int) *kgo.Record {
	value := make([]byte, 64<<(id%6))
	rand.Read(value)
	binary.BigEndian.PutUint64(value[4:], uint64(id))
	binary.BigEndian.PutUint32(value, crc32.ChecksumIEEE(value[4:]))
	return &kgo.Record{Topic: topic, Key: fmt.Append(nil, id), Value: value}
}

// idOf returns -1 for a damaged value.
func idOf(record *kgo.Record) int {
	value := record.Value
	if len(value) < 12 || binary.BigEndian.Uint32(value) != crc32.ChecksumIEEE(value[4:]) {
		return -1
	}
	return int(binary.BigEndian.Uint64(value[4:]))
}

func describe(record *kgo.Record) string {
	return fmt.Sprintf("record %d at offset %d of %s-%d", idOf(record), record.Offset, record.Topic, record.Partition)
}
