// The checks of the Go libraries. Started by ../run with the library's name: BOOTSTRAP, KILL_NODE and START_NODE are set. Prints "ok CHECK" or
// "not ok CHECK: why"; any other line is a remark. Exit status 0: every check was run.
package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

const alphabet = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/"

var (
	ctx     = context.Background()
	brokers = strings.Split(os.Getenv("BOOTSTRAP"), ",")
	names   = []string{"none", "gzip", "snappy", "lz4", "zstd"}
	admin   *kadm.Client // what a library cannot ask itself, franz-go asks for it
)

func main() {
	if len(os.Args) == 3 && os.Args[2] == "login" {
		runLogins(os.Args[1])
		return
	}
	if len(os.Args) == 4 {
		runProgram(os.Args[1], os.Args[2], os.Args[3])
	}
	// By default, a check that polls would see the same cached metadata for 5 s.
	admin = kadm.NewClient(client(kgo.MetadataMinAge(100 * time.Millisecond)))
	switch name := os.Args[1]; name {
	case "franz":
		checkFranz()
	case "sarama":
		checkLibrary(name, newSarama())
	case "kafka-go":
		checkLibrary(name, newKafkaGo())
	default:
		panic("no checks of " + name)
	}
}

func report(name string, err error) {
	if err == nil {
		fmt.Println("ok", name)
		return
	}
	why := strings.ReplaceAll(err.Error(), "\n", " ")
	fmt.Printf("not ok %s: %s\n", name, why[:min(len(why), 600)])
}

func waitFor(limit time.Duration, what string, holds func() bool) error {
	for end := time.Now().Add(limit); !holds(); time.Sleep(100 * time.Millisecond) {
		if time.Now().After(end) {
			return fmt.Errorf("%s: not within %v", what, limit)
		}
	}
	return nil
}

// The records that every client writes (../README.md).

func noise(seed, size int) []byte {
	out := make([]byte, size)
	for i := range out {
		seed = (75*seed + 74) % 65537
		out[i] = alphabet[seed%64]
	}
	return out
}

func records(topic string, c int) (out []*kgo.Record) {
	headers := [][]kgo.RecordHeader{
		nil,
		{{Key: "codec", Value: []byte(names[c])}, {Key: "empty", Value: []byte{}}},
		{{Key: "dup", Value: []byte("1")}, {Key: "dup", Value: []byte("2")}, {Key: "null"}},
	}
	for b := range 12 {
		count := 20
		if b == 10 {
			count = 3
		}
		for i := 20 * b; i < 20*b+count; i++ {
			r := &kgo.Record{Topic: topic, Partition: int32(3*c + b%3), Headers: headers[b%3]}
			switch b % 4 {
			case 0:
			case 1:
				r.Key = []byte{}
			default:
				r.Key = fmt.Appendf(nil, "key-%d", i)
			}
			switch b {
			case 6:
			case 7:
				r.Value = []byte{}
			case 8, 9:
				r.Value = noise(1000*c+i+1, 3000)
			case 10:
				r.Value = noise(1000*c+i+1, 900_000)
			default:
				r.Value = fmt.Appendf(nil, "%s-%d", names[c], i)
			}
			out = append(out, r)
		}
	}
	return out
}

// reader reads with one of the libraries.
type reader struct {
	// all returns every record of these partitions, from the earliest to the end as it is now.
	all func(topic string, partitions ...int32) (map[int32][]*kgo.Record, error)
	// nulls: it tells null from empty.
	nulls bool
}

func (r reader) same(a, b []byte) bool {
	return bytes.Equal(a, b) && (!r.nulls || (a == nil) == (b == nil))
}

// compare checks the records, and that some batch lies there in its codec (clients send what does not shrink as it is); codec 0 is any.
func compare(read reader, topic string, c int, codec uint8) error {
	expected := map[int32][]*kgo.Record{}
	for _, r := range records(topic, c) {
		expected[r.Partition] = append(expected[r.Partition], r)
	}
	all, err := read.all(topic, int32(3*c), int32(3*c+1), int32(3*c+2))
	if err != nil {
		return err
	}
	compressed := codec == 0
	for p, got := range all {
		want := expected[p]
		if len(got) != len(want) {
			return fmt.Errorf("partition %d: %d records, expected %d", p, len(got), len(want))
		}
		for i, a := range got {
			b := want[i]
			equal := read.same(a.Key, b.Key) && read.same(a.Value, b.Value) && a.Offset == int64(i) &&
				slices.EqualFunc(a.Headers, b.Headers, func(x, y kgo.RecordHeader) bool { return x.Key == y.Key && read.same(x.Value, y.Value) })
			if !equal {
				return fmt.Errorf("partition %d, offset %d of %d: %.40q %.40q %v, expected %.40q %.40q %v", p, a.Offset, i, a.Key, a.Value, a.Headers, b.Key, b.Value, b.Headers)
			}
			compressed = compressed || a.Attrs.CompressionType() == codec
		}
	}
	if !compressed {
		return fmt.Errorf("no batch is stored as %s", names[c])
	}
	return nil
}

func checkOthers(read reader, own string) {
	topics, _ := admin.ListTopics(ctx)
	for _, topic := range topics.Names() {
		if strings.HasPrefix(topic, "records-") && topic != own {
			var err error
			for c := 0; c < len(names) && err == nil; c++ {
				err = compare(read, topic, c, 0)
			}
			report("reads-"+topic, err)
		}
	}
}

func inSync(topic string, partitions int) func() bool {
	return func() bool {
		found, err := admin.ListTopics(ctx, topic)
		if err != nil || found[topic].Err != nil || len(found[topic].Partitions) != partitions {
			return false
		}
		for _, p := range found[topic].Partitions {
			if p.Leader <= 0 || len(p.Replicas) != 3 || len(p.ISR) != 3 {
				return false
			}
		}
		return true
	}
}

// feed sends records 0, 1, 2 ... at about 200 a second, spread over six partitions, until it is stopped.
type feed struct {
	stopping, done chan struct{}
	once           sync.Once
	sent           int
	err            error
}

func startFeed(topic string) *feed {
	f := &feed{stopping: make(chan struct{}), done: make(chan struct{})}
	go func() {
		defer close(f.done)
		cl := client(kgo.ProducerLinger(5 * time.Millisecond))
		defer cl.Close()
		var failed atomic.Pointer[error]
		for tick := time.NewTicker(5 * time.Millisecond); ; f.sent++ {
			select {
			case <-f.stopping:
				if f.err = cl.Flush(ctx); f.err == nil && failed.Load() != nil {
					f.err = *failed.Load()
				}
				return
			case <-tick.C:
				cl.Produce(ctx, &kgo.Record{Topic: topic, Partition: int32(f.sent % 6), Value: strconv.AppendInt(nil, int64(f.sent), 10)}, func(_ *kgo.Record, err error) {
					if err != nil {
						failed.Store(&err)
					}
				})
			}
		}
	}()
	return f
}

func (f *feed) stop() int {
	f.once.Do(func() { close(f.stopping) })
	<-f.done
	return f.sent
}

// group is what its members own and have handled.
type group struct {
	sync.Mutex
	id      string
	owners  map[int32]string
	handled map[string]int
	faults  []string
}

func newGroup(id string) *group {
	return &group{id: id, owners: map[int32]string{}, handled: map[string]int{}}
}

func (g *group) handle(value []byte) {
	g.Lock()
	defer g.Unlock()
	g.handled[string(value)]++
}

func (g *group) fault(format string, args ...any) {
	g.faults = append(g.faults, fmt.Sprintf(format, args...))
}

func (g *group) sharedBy(members ...string) func() bool {
	return func() bool {
		g.Lock()
		defer g.Unlock()
		seen := map[string]bool{}
		for _, name := range g.owners {
			seen[name] = true
		}
		all := len(g.owners) == 6 && len(seen) == len(members)
		for _, name := range members {
			all = all && seen[name]
		}
		return all
	}
}

func command(template string, node int32) error {
	c := exec.Command("sh", "-c", strings.ReplaceAll(os.Getenv(template), "{}", fmt.Sprint(node)))
	c.Stderr = os.Stderr
	return c.Run()
}

// producer sends to the partition that a record names and waits for all replicas in sync.
type producer interface {
	send(r *kgo.Record, done func(error))
	close() error // once everything is answered
}

// checkKill sends records at a steady rate while the leader of partition 0 is killed. Only an idempotent producer promises each of them once.
func checkKill(topic string, p producer, idempotent bool) error {
	if err := waitFor(60*time.Second, topic+" in sync", inSync(topic, 3)); err != nil {
		return err
	}
	found, err := admin.ListTopics(ctx, topic)
	if err != nil {
		return err
	}
	leader := found[topic].Partitions[0].Leader
	var (
		lock               sync.Mutex
		lastAck            time.Time
		gap                time.Duration
		acked              = -1 // of partition 0
		failed             []error
		sent, afterKill    int
		killed, aliveAgain time.Time
	)
	done := func(n int) func(error) {
		return func(err error) {
			lock.Lock()
			defer lock.Unlock()
			if err != nil {
				failed = append(failed, err)
			} else if n%3 == 0 {
				now := time.Now()
				if !lastAck.IsZero() {
					gap = max(gap, now.Sub(lastAck))
				}
				lastAck, acked = now, max(acked, n)
			}
		}
	}
	began, tick := time.Now(), time.NewTicker(5*time.Millisecond)
	for ; time.Since(began) < 90*time.Second; sent++ {
		<-tick.C
		if killed.IsZero() && time.Since(began) > 2*time.Second {
			if err := command("KILL_NODE", leader); err != nil {
				return err
			}
			killed, afterKill = time.Now(), sent
		}
		// What was in flight may still be answered: an acknowledgement of a record sent later shows a new leader.
		lock.Lock()
		if !killed.IsZero() && aliveAgain.IsZero() && acked >= afterKill {
			aliveAgain = time.Now()
		}
		lock.Unlock()
		if !aliveAgain.IsZero() && time.Since(aliveAgain) > 2*time.Second {
			break
		}
		p.send(&kgo.Record{Topic: topic, Partition: int32(sent % 3), Value: strconv.AppendInt(nil, int64(sent), 10)}, done(sent))
	}
	err = errors.Join(p.close(), command("START_NODE", leader))
	if lock.Lock(); len(failed) > 0 {
		err = errors.Join(err, fmt.Errorf("%d errors, first: %w", len(failed), failed[0]))
	}
	lock.Unlock()
	if err == nil && aliveAgain.IsZero() {
		err = errors.New("no acknowledgement from partition 0 within 90 s of the kill")
	}
	if err != nil {
		return err
	}
	fmt.Printf("kill-leader: %d records, longest gap between acknowledgements %d ms\n", sent, gap.Milliseconds())
	all, err := readAll(topic, 0, 1, 2)
	if err != nil {
		return err
	}
	for p, got := range all {
		distinct := map[string]bool{}
		inOrder := true
		for i, r := range got {
			distinct[string(r.Value)] = true
			inOrder = inOrder && string(r.Value) == strconv.Itoa(3*i+int(p))
		}
		if want := (sent - int(p) + 2) / 3; len(distinct) != want || idempotent && !inOrder {
			return fmt.Errorf("partition %d: %d sent, %d read, %d distinct, in order: %v", p, want, len(got), len(distinct), inOrder)
		}
	}
	return waitFor(60*time.Second, topic+" in sync again", inSync(topic, 3))
}
