package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/IBM/sarama"
	"github.com/segmentio/kafka-go"
	"github.com/twmb/franz-go/pkg/kgo"
)

// administrator is a Go client as far as libraryAdmin and libraryGroupAdmin drive it.
type administrator interface {
	traits() traits
	setConfig(topic, name, value string) error
	config(topic, name string) (string, error)
	grow(topic string, partitions int32) error
	// deleteRecords of partition 0 that come before an offset.
	deleteRecords(topic string, before int64) error
	groups() ([]string, error)
	describeGroup(group string) (state string, members int, err error)
	deleteGroup(group string) error
	// committed is a group's offset in partition 0.
	committed(group, topic string) (int64, error)
	setCommitted(group, topic string, offset int64) error
	// offset of partition 0 at a time in ms since 1970; -1 is the end, -2 the start, -1 is answered if there is nothing so late.
	offset(topic string, at int64) (int64, error)
	// join lets a member handle the topic's records and commit them until it leaves.
	join(g *group, topic, name, strategy string) (leave func())
}

// library is a Go client other than franz-go, as far as checkLibrary drives it.
type library interface {
	administrator
	create(topic string, partitions int32, factor int16) error
	delete(topic string) error
	topics() ([]string, error)
	// producer in a codec (its number) that sends records up to limit bytes.
	producer(codec, limit int) (producer, error)
	read(limited context.Context, topic string, partition int32, from, end int64) ([]*kgo.Record, error)
	strategies() []string
	// more are the checks that only this library can do, on a topic with six partitions.
	more(topic string)
}

type traits struct {
	nulls bool // it tells null from empty
	once  bool // its producers are idempotent, its group members commit before they give a partition up
	waits bool // a member whose offset lies beyond the log's end waits until the log is as long
}

const (
	maxMessageBytes = 1_048_588 // a topic's default
	batchOverhead   = 72        // of a batch with one record of about that size, without a key
)

// errorCode is Kafka's number of the error that a library reports.
func errorCode(err error) int16 {
	var inSarama sarama.KError
	if errors.As(err, &inSarama) {
		return int16(inSarama)
	}
	var topic *sarama.TopicError
	if errors.As(err, &topic) {
		return int16(topic.Err)
	}
	var inKafkaGo kafka.Error
	errors.As(err, &inKafkaGo)
	return int16(inKafkaGo)
}

func produceAll(l library, codec, limit int, records ...*kgo.Record) error {
	p, err := l.producer(codec, limit)
	if err != nil {
		return err
	}
	var lock sync.Mutex
	var first error
	answered := 0
	for _, r := range records {
		p.send(r, func(err error) {
			lock.Lock()
			defer lock.Unlock()
			answered++
			if first == nil {
				first = err
			}
		})
	}
	err = p.close()
	lock.Lock()
	defer lock.Unlock()
	if err == nil && first == nil && answered != len(records) {
		err = fmt.Errorf("%d of %d records answered", answered, len(records))
	}
	return errors.Join(err, first)
}

func readWith(l library) reader {
	all := func(topic string, partitions ...int32) (map[int32][]*kgo.Record, error) {
		limited, cancel := context.WithTimeout(ctx, 60*time.Second)
		defer cancel()
		ends, err := admin.ListEndOffsets(limited, topic)
		if err != nil {
			return nil, err
		}
		var lock sync.Mutex
		var ended sync.WaitGroup
		got := map[int32][]*kgo.Record{}
		for _, p := range partitions {
			end, _ := ends.Lookup(topic, p)
			ended.Go(func() {
				records, e := l.read(limited, topic, p, 0, end.Offset)
				lock.Lock()
				defer lock.Unlock()
				if got[p] = records; e != nil {
					err = fmt.Errorf("partition %d, after %d of %d records: %w", p, len(records), end.Offset, e)
				}
			})
		}
		ended.Wait()
		return got, err
	}
	return reader{all, l.traits().nulls}
}

func libraryTimes(l library, topic string) error {
	begin := time.Now().Add(-time.Hour).Truncate(time.Millisecond)
	var records []*kgo.Record
	for i := range 50 {
		at := begin.Add(time.Duration(i) * time.Second)
		if i == 20 { // one is ahead of its time: the latest, but not the last
			at = begin.Add(100 * time.Second)
		}
		records = append(records, &kgo.Record{Topic: topic, Value: []byte("t"), Timestamp: at})
	}
	if err := produceAll(l, 0, maxMessageBytes, records...); err != nil {
		return err
	}
	ms := begin.UnixMilli()
	cases := []struct{ at, offset int64 }{{-2, 0}, {-1, 50}, {ms - 5000, 0}, {ms, 0}, {ms + 500, 1}, {ms + 19_000, 19}, {ms + 19_001, 20}, {ms + 60_000, 20}, {ms + 100_001, -1}}
	for _, c := range cases {
		if found, err := l.offset(topic, c.at); err != nil || found != c.offset {
			return fmt.Errorf("time %d: offset %d, expected %d (%v)", c.at, found, c.offset, err)
		}
	}
	return nil
}

// libraryAdmin gives a topic with 50 records a config and a second partition, and takes 40 records from it.
func libraryAdmin(l administrator, topic string) error {
	const name, value = "retention.ms", "123456789"
	if err := l.setConfig(topic, name, value); err != nil {
		return fmt.Errorf("setting a config: %w", err)
	}
	var found string
	var err error
	// A broker that has not heard of the change yet answers with what was before.
	changed := func() bool { found, err = l.config(topic, name); return found == value }
	if late := waitFor(10*time.Second, "the changed config", changed); late != nil {
		return fmt.Errorf("%w: %q (%v)", late, found, err)
	}
	if err := l.grow(topic, 2); err != nil {
		return fmt.Errorf("creating partitions: %w", err)
	}
	if err := waitFor(30*time.Second, "2 partitions in sync", inSync(topic, 2)); err != nil {
		return err
	}
	if err := l.deleteRecords(topic, 40); err != nil {
		return fmt.Errorf("deleting records: %w", err)
	}
	if start, err := l.offset(topic, -2); err != nil || start != 40 {
		return fmt.Errorf("the log starts at %d, expected 40 (%v)", start, err)
	}
	return nil
}

// libraryReset: a group whose offset is set outside the log goes on where its reset policy says: at the start, 10 records from the end.
func libraryReset(l administrator, id, topic string, offset int64) error {
	if err := l.setCommitted(id, topic, offset); err != nil {
		return fmt.Errorf("setting an offset: %w", err)
	}
	if found, err := l.committed(id, topic); err != nil || found != offset {
		return fmt.Errorf("committed %d, expected %d (%v)", found, offset, err)
	}
	g := newGroup(id)
	leave := sync.OnceFunc(l.join(g, topic, "a", "range"))
	defer leave()
	read := func() int { g.Lock(); defer g.Unlock(); return g.handled["t"] }
	if err := waitFor(40*time.Second, "10 records", func() bool { return read() >= 10 }); err != nil {
		return err
	}
	if state, members, err := l.describeGroup(id); err != nil || state != "Stable" || members != 1 {
		return fmt.Errorf("state %q, %d members (%v)", state, members, err)
	}
	leave()
	if read() != 10 || len(g.faults) > 0 {
		return fmt.Errorf("%d records read, expected 10; faults: %v", read(), g.faults)
	}
	return nil
}

func libraryGroupAdmin(l administrator, id, topic string) error {
	if err := libraryReset(l, id, topic, 10); err != nil {
		return fmt.Errorf("before the log's start: %w", err)
	}
	if !l.traits().waits {
		if err := libraryReset(l, id, topic, 1000); err != nil {
			return fmt.Errorf("beyond the log's end: %w", err)
		}
	}
	listed, err := l.groups()
	if err != nil || !slices.Contains(listed, id) {
		return fmt.Errorf("listed: %v (%v)", listed, err)
	}
	if err := l.deleteGroup(id); err != nil {
		return fmt.Errorf("deleting the group: %w", err)
	}
	if listed, err = l.groups(); err != nil || slices.Contains(listed, id) {
		return fmt.Errorf("listed after it was deleted: %v (%v)", listed, err)
	}
	return nil
}

// assigned tells whether that many members are stable in the group and share the six partitions, as the broker describes them.
func assigned(id, topic string, members int) func() bool {
	return func() bool {
		found, err := admin.DescribeGroups(ctx, id)
		if err != nil || found[id].State != "Stable" || len(found[id].Members) != members {
			return false
		}
		described, total := found[id], 0
		for _, m := range described.Members {
			c, _ := m.Assigned.AsConsumer()
			if c == nil || len(c.Topics) != 1 {
				return false
			}
			total += len(c.Topics[0].Partitions)
		}
		return total == 6 && len(described.AssignedPartitions()[topic]) == 6
	}
}

func libraryGroup(l library, f *feed, g *group, topic, strategy string, arrive func(), seen *sync.WaitGroup) error {
	arrive = sync.OnceFunc(arrive)
	defer arrive()
	const limit = 40 * time.Second
	leaveA, leaveB := sync.OnceFunc(l.join(g, topic, "a", strategy)), sync.OnceFunc(l.join(g, topic, "b", strategy))
	defer leaveB()
	defer leaveA()
	if err := waitFor(limit, "two members share the partitions", assigned(g.id, topic, 2)); err != nil {
		return err
	}
	leaveC := sync.OnceFunc(l.join(g, topic, "c", strategy))
	defer leaveC()
	if err := waitFor(limit, "three members share the partitions", assigned(g.id, topic, 3)); err != nil {
		return err
	}
	leaveA()
	if err := waitFor(limit, "the two that stay share the partitions", assigned(g.id, topic, 2)); err != nil {
		return err
	}
	arrive()
	seen.Wait() // the feed goes on until every group has seen its members come and go
	total := f.stop()
	return g.allHandled(limit, total, l.traits().once)
}

// allHandled waits until the records 0, 1, ... total - 1 are handled, and fails if one that was to be handled once was handled twice.
func (g *group) allHandled(limit time.Duration, total int, once bool) error {
	err := waitFor(limit, fmt.Sprintf("%d records handled", total), func() bool { g.Lock(); defer g.Unlock(); return len(g.handled) >= total })
	g.Lock()
	defer g.Unlock()
	for n, times := range g.handled {
		if once && times > 1 {
			g.fault("record %s handled %d times", n, times)
		}
	}
	if len(g.faults) > 0 {
		err = errors.Join(err, fmt.Errorf("%d faults: %v", len(g.faults), g.faults[:min(5, len(g.faults))]))
	}
	return err
}

func libraryGroups(l library, name, topic string) error {
	f := startFeed(topic)
	var seen, ended sync.WaitGroup
	groups := map[string]*group{}
	seen.Add(len(l.strategies()))
	for _, strategy := range l.strategies() {
		g := newGroup(name + "-" + strategy)
		groups[strategy] = g
		ended.Go(func() { report("group-"+strategy, libraryGroup(l, f, g, topic, strategy, seen.Done, &seen)) })
	}
	ended.Wait()
	total := f.stop()
	if f.err != nil {
		return f.err
	}
	// Everybody has left: who comes now goes on after what they committed.
	var records []*kgo.Record
	for i := range 60 {
		records = append(records, &kgo.Record{Topic: topic, Partition: int32(i % 6), Value: strconv.AppendInt(nil, int64(total+i), 10)})
	}
	if err := produceAll(l, 0, maxMessageBytes, records...); err != nil {
		return err
	}
	leave := l.join(groups["range"], topic, "d", "range")
	defer leave()
	report("commit-resume", groups["range"].allHandled(40*time.Second, total+60, l.traits().once))
	return nil
}

func checkLibrary(name string, l library) {
	recordsTopic, groupTopic, killTopic, timesTopic := "records-"+name, name+"-group", name+"-kill", name+"-times"
	report("create", func() error {
		for topic, partitions := range map[string]int32{recordsTopic: 15, groupTopic: 6, killTopic: 3, timesTopic: 1} {
			if err := l.create(topic, partitions, 3); err != nil {
				return fmt.Errorf("%s: %w", topic, err)
			}
			if err := waitFor(30*time.Second, topic+" in sync", inSync(topic, int(partitions))); err != nil {
				return err
			}
		}
		return nil
	}())
	for c, codec := range names {
		report("codec-"+codec, func() error {
			if err := produceAll(l, c, maxMessageBytes, records(recordsTopic, c)...); err != nil {
				return fmt.Errorf("producing: %w", err)
			}
			if err := compare(franzReader, recordsTopic, c, uint8(c)); err != nil {
				return fmt.Errorf("read by franz-go: %w", err)
			}
			return compare(readWith(l), recordsTopic, c, 0)
		}())
	}
	checkOthers(readWith(l), recordsTopic)
	report("offsets-by-time", libraryTimes(l, timesTopic))
	report("admin", libraryAdmin(l, timesTopic))
	report("group-feed", libraryGroups(l, name, groupTopic))
	report("group-admin", libraryGroupAdmin(l, name+"-admin", timesTopic))
	l.more(groupTopic)

	expect := func(check string, code int16, err error) {
		if errorCode(err) == code {
			err = nil
		} else {
			err = fmt.Errorf("error %d (%v), expected %d", errorCode(err), err, code)
		}
		report(check, err)
	}
	expect("topic-exists", 36, l.create(killTopic, 1, 3))
	expect("illegal-name", 17, l.create(name+" topic?", 1, 3))
	expect("unknown-topic", 3, l.delete(name+"-no-such-topic"))
	largest := &kgo.Record{Topic: timesTopic, Value: make([]byte, maxMessageBytes-batchOverhead)}
	report("at-the-limit", produceAll(l, 0, 5_000_000, largest))
	expect("too-large", 10, produceAll(l, 0, 5_000_000, &kgo.Record{Topic: timesTopic, Value: append(largest.Value, 0)}))
	var auto error
	waitFor(30*time.Second, "topic made", func() bool { // some libraries leave the second try to their user
		auto = produceAll(l, 0, maxMessageBytes, &kgo.Record{Topic: name + "-auto", Value: []byte("first")})
		return auto == nil
	})
	report("auto-create", auto)
	report("delete", func() error {
		if err := l.delete(timesTopic); err != nil {
			return err
		}
		return waitFor(15*time.Second, "topic gone", func() bool {
			found, err := l.topics()
			return err == nil && len(found) > 0 && !slices.Contains(found, timesTopic)
		})
	}())
	p, err := l.producer(0, maxMessageBytes)
	if err == nil {
		err = checkKill(killTopic, p, l.traits().once)
	}
	report("kill-leader", err)
}
