package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kversion"
)

var codecs = []kgo.CompressionCodec{kgo.NoCompression(), kgo.GzipCompression(), kgo.SnappyCompression(), kgo.Lz4Compression(), kgo.ZstdCompression()}

func client(opts ...kgo.Opt) *kgo.Client {
	cl, err := kgo.NewClient(franzOptions(opts...)...)
	if err != nil {
		panic(err) // only wrong options end here
	}
	return cl
}

// readAll returns every record of these partitions, from the earliest to the end as it is now.
func readAll(topic string, partitions ...int32) (map[int32][]*kgo.Record, error) {
	limited, cancel := context.WithTimeout(ctx, 60*time.Second)
	defer cancel()
	ends, err := admin.ListEndOffsets(limited, topic)
	if err != nil {
		return nil, err
	}
	got, left, start := map[int32][]*kgo.Record{}, 0, map[int32]kgo.Offset{}
	for _, p := range partitions {
		end, ok := ends.Lookup(topic, p)
		if !ok || end.Err != nil {
			return nil, fmt.Errorf("end of partition %d: %v", p, end.Err)
		}
		left += int(end.Offset)
		got[p], start[p] = nil, kgo.NewOffset().AtStart()
	}
	cl := client(kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{topic: start}))
	defer cl.Close()
	for left > 0 {
		fetches := cl.PollFetches(limited)
		if err := fetches.Err(); err != nil {
			return nil, fmt.Errorf("%d records left: %w", left, err)
		}
		fetches.EachRecord(func(r *kgo.Record) { got[r.Partition], left = append(got[r.Partition], r), left-1 })
	}
	return got, nil
}

var franzReader = reader{readAll, true}

func create(topic string, partitions int32, factor int16, config map[string]*string) error {
	_, err := admin.CreateTopic(ctx, partitions, factor, config, topic)
	return err
}

func checkCreate() error {
	for topic, partitions := range map[string]int32{"records-franz": 15, "franz-group": 6, "franz-kill": 3, "franz-times": 1} {
		if err := create(topic, partitions, 3, map[string]*string{"min.insync.replicas": kadm.StringPtr("2")}); err != nil {
			return fmt.Errorf("%s: %w", topic, err)
		}
		if err := waitFor(30*time.Second, topic+" in sync", inSync(topic, int(partitions))); err != nil {
			return err
		}
	}
	return nil
}

func checkCluster() error {
	m, err := admin.BrokerMetadata(ctx)
	if err != nil {
		return err
	}
	if ids := m.Brokers.NodeIDs(); !slices.Equal(ids, []int32{1, 2, 3}) || !slices.Contains(ids, m.Controller) || m.Cluster == "" {
		return fmt.Errorf("nodes %v, controller %d, cluster %q", ids, m.Controller, m.Cluster)
	}
	return nil
}

func checkCodec(c int) error {
	cl := client(kgo.ProducerBatchCompression(codecs[c]))
	defer cl.Close()
	if err := cl.ProduceSync(ctx, records("records-franz", c)...).FirstErr(); err != nil {
		return fmt.Errorf("producing: %w", err)
	}
	return compare(franzReader, "records-franz", c, uint8(c))
}

func checkTimes() error {
	begin := time.Now().Add(-time.Hour).Truncate(time.Millisecond)
	cl := client()
	defer cl.Close()
	for i := range 50 {
		at := begin.Add(time.Duration(i) * time.Second)
		if i == 20 { // one is ahead of its time: the latest, but not the last
			at = begin.Add(100 * time.Second)
		}
		if err := cl.ProduceSync(ctx, &kgo.Record{Topic: "franz-times", Value: []byte("t"), Timestamp: at}).FirstErr(); err != nil {
			return err
		}
	}
	offset := func(listed kadm.ListedOffsets, err error) (int64, error) {
		o, _ := listed.Lookup("franz-times", 0)
		return o.Offset, errors.Join(err, o.Err)
	}
	for _, c := range []struct{ ms, offset int64 }{{-5000, 0}, {0, 0}, {500, 1}, {19_000, 19}, {19_001, 20}, {60_000, 20}, {100_001, 50}} {
		found, err := offset(admin.ListOffsetsAfterMilli(ctx, begin.UnixMilli()+c.ms, "franz-times"))
		if err != nil || found != c.offset { // beyond the last, kadm answers with the end
			return fmt.Errorf("time %d: offset %d, expected %d (%v)", c.ms, found, c.offset, err)
		}
	}
	if found, err := offset(admin.ListStartOffsets(ctx, "franz-times")); err != nil || found != 0 {
		return fmt.Errorf("earliest: %d %v", found, err)
	}
	if found, err := offset(admin.ListMaxTimestampOffsets(ctx, "franz-times")); err != nil || found != 20 {
		return fmt.Errorf("max-timestamp: %d %v", found, err)
	}
	return nil
}

func checkSeekAndPause() error {
	start := map[string]map[int32]kgo.Offset{"franz-times": {0: kgo.NewOffset().At(40)}}
	cl := client(kgo.ConsumePartitions(start))
	defer cl.Close()
	var offsets []int64
	read := func(limit time.Duration, count int) {
		limited, cancel := context.WithTimeout(ctx, limit)
		defer cancel()
		for end := len(offsets) + count; len(offsets) < end && limited.Err() == nil; {
			cl.PollRecords(limited, end-len(offsets)).EachRecord(func(r *kgo.Record) { offsets = append(offsets, r.Offset) })
		}
	}
	read(20*time.Second, 3)
	cl.PauseFetchTopics("franz-times")
	read(300*time.Millisecond, 1)
	if len(offsets) != 3 {
		return fmt.Errorf("3 records from offset 40 on, then a pause: %v", offsets)
	}
	cl.ResumeFetchTopics("franz-times")
	read(20*time.Second, 2)
	cl.SetOffsets(map[string]map[int32]kgo.EpochOffset{"franz-times": {0: {Epoch: -1, Offset: 7}}})
	read(20*time.Second, 2)
	if !slices.Equal(offsets, []int64{40, 41, 42, 43, 44, 7, 8}) {
		return fmt.Errorf("offsets %v", offsets)
	}
	return nil
}

// checkPattern: a subscription by pattern reads what is there, and a topic that comes to be because somebody writes to it.
func checkPattern() error {
	cl := client(
		kgo.ConsumerGroup("franz-pattern"), kgo.ConsumeRegex(), kgo.ConsumeTopics("^franz-(times|auto)$"), kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()),
		kgo.HeartbeatInterval(500*time.Millisecond), kgo.MetadataMinAge(100*time.Millisecond), kgo.MetadataMaxAge(500*time.Millisecond),
	)
	defer cl.Close()
	seen := map[string]bool{}
	reads := func(topic string) func() bool {
		return func() bool {
			limited, cancel := context.WithTimeout(ctx, 100*time.Millisecond)
			defer cancel()
			cl.PollFetches(limited).EachRecord(func(r *kgo.Record) { seen[r.Topic] = true })
			return seen[topic]
		}
	}
	if err := waitFor(40*time.Second, "a record of a topic that is there", reads("franz-times")); err != nil {
		return err
	}
	creator := client(kgo.AllowAutoTopicCreation())
	defer creator.Close()
	report("auto-create", creator.ProduceSync(ctx, &kgo.Record{Topic: "franz-auto", Value: []byte("first")}).FirstErr())
	return waitFor(40*time.Second, "a record of the new topic", reads("franz-auto"))
}

// checkConfigs changes them in both ways: one by one, and all that a topic shall have.
func checkConfigs() error {
	type change = func(context.Context, []kadm.AlterConfig, ...string) (kadm.AlterConfigsResponses, error)
	before, err := ownConfigs("franz-times")
	if err != nil {
		return err
	}
	// Leaving this config out would switch tiering off.
	var kept []kadm.AlterConfig
	tiered := ""
	if slices.Contains(before, "remote.storage.enable=true") {
		kept = []kadm.AlterConfig{{Name: "remote.storage.enable", Value: kadm.StringPtr("true")}}
		tiered = "remote.storage.enable=true "
	}
	for _, step := range []struct {
		change       change
		name, expect string
	}{
		{admin.AlterTopicConfigs, "retention.ms", "min.insync.replicas=2 " + tiered + "retention.ms=123456789"},
		{admin.AlterTopicConfigsState, "retention.bytes", tiered + "retention.bytes=123456789"},
	} {
		answers, err := step.change(ctx, append(kept, kadm.AlterConfig{Name: step.name, Value: kadm.StringPtr("123456789")}), "franz-times")
		if err != nil || answers[0].Err != nil {
			return errors.Join(err, answers[0].Err)
		}
		// A broker that has not heard of the change yet answers with what was before.
		var own []string
		var failed error
		late := waitFor(10*time.Second, "after a change of "+step.name, func() bool {
			own, failed = ownConfigs("franz-times")
			return failed == nil && strings.Join(own, " ") == step.expect
		})
		if late != nil {
			return errors.Join(late, failed, fmt.Errorf("%v, expected %s", own, step.expect))
		}
	}
	return nil
}

// ownConfigs are those that a topic itself has, as name=value.
func ownConfigs(topic string) (own []string, err error) {
	described, err := admin.DescribeTopicConfigs(ctx, topic)
	if err != nil || described[0].Err != nil {
		return nil, errors.Join(err, described[0].Err)
	}
	for _, c := range described[0].Configs {
		if c.Source.String() == "DYNAMIC_TOPIC_CONFIG" {
			own = append(own, c.Key+"="+c.MaybeValue())
		}
	}
	slices.Sort(own)
	return own, nil
}

// franzAdmin is kadm as an administrator.
type franzAdmin struct{}

func (franzAdmin) traits() traits { return traits{nulls: true, once: true} }

func (franzAdmin) setConfig(topic, name, value string) error {
	answers, err := admin.AlterTopicConfigs(ctx, []kadm.AlterConfig{{Name: name, Value: &value}}, topic)
	answer, missing := answers.On(topic, nil)
	return errors.Join(err, missing, answer.Err)
}

func (franzAdmin) config(topic, name string) (string, error) {
	own, err := ownConfigs(topic)
	for _, config := range own {
		if value, found := strings.CutPrefix(config, name+"="); found {
			return value, nil
		}
	}
	return "", err
}

func (franzAdmin) grow(topic string, partitions int32) error {
	answers, err := admin.UpdatePartitions(ctx, int(partitions), topic)
	return errors.Join(err, answers.Error())
}

func inFirstPartition(topic string, offset int64) kadm.Offsets {
	return kadm.Offsets{topic: {0: {Topic: topic, At: offset, LeaderEpoch: -1}}}
}

func (franzAdmin) deleteRecords(topic string, before int64) error {
	answers, err := admin.DeleteRecords(ctx, inFirstPartition(topic, before))
	return errors.Join(err, answers.Error())
}

func (franzAdmin) groups() ([]string, error) {
	listed, err := admin.ListGroups(ctx)
	return listed.Groups(), err
}

func (franzAdmin) describeGroup(group string) (state string, members int, err error) {
	found, err := admin.DescribeGroups(ctx, group)
	return found[group].State, len(found[group].Members), errors.Join(err, found.Error())
}

func (franzAdmin) deleteGroup(group string) error {
	_, err := admin.DeleteGroup(ctx, group)
	return err
}

func (franzAdmin) committed(group, topic string) (int64, error) {
	stored, err := admin.FetchOffsets(ctx, group)
	return stored[topic][0].At, errors.Join(err, stored.Error())
}

func (franzAdmin) setCommitted(group, topic string, offset int64) error {
	return admin.CommitAllOffsets(ctx, group, inFirstPartition(topic, offset))
}

func (franzAdmin) offset(topic string, at int64) (int64, error) {
	listed, err := admin.ListOffsetsAfterMilli(ctx, at, topic)
	return listed[topic][0].Offset, errors.Join(err, listed[topic][0].Err)
}

func (franzAdmin) join(g *group, topic, name, _ string) (leave func()) {
	return g.join(topic, name, kgo.RangeBalancer())
}

// join starts a member; it notes what it owns and commits what it has handled before it gives a partition up. The result makes it leave.
func (g *group) join(topic, name string, balancer kgo.GroupBalancer, extra ...kgo.Opt) (leave func()) {
	stopped, done := make(chan struct{}), make(chan struct{})
	options := []kgo.Opt{
		kgo.ConsumerGroup(g.id), kgo.ConsumeTopics(topic), kgo.Balancers(balancer), kgo.DisableAutoCommit(),
		kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()), kgo.HeartbeatInterval(500 * time.Millisecond), kgo.SessionTimeout(20 * time.Second), kgo.BlockRebalanceOnPoll(),
		kgo.OnPartitionsAssigned(func(_ context.Context, _ *kgo.Client, given map[string][]int32) {
			g.Lock()
			defer g.Unlock()
			for _, p := range given[topic] {
				if other, owned := g.owners[p]; owned {
					g.fault("partition %d given to %s while %s owns it", p, name, other)
				}
				g.owners[p] = name
			}
		}),
		kgo.OnPartitionsRevoked(func(_ context.Context, cl *kgo.Client, taken map[string][]int32) {
			err := cl.CommitUncommittedOffsets(ctx)
			g.Lock()
			defer g.Unlock()
			if err != nil {
				g.fault("%s committing: %v", name, err)
			}
			for _, p := range taken[topic] {
				delete(g.owners, p)
			}
		}),
		kgo.OnPartitionsLost(func(_ context.Context, _ *kgo.Client, lost map[string][]int32) {
			g.Lock()
			defer g.Unlock()
			g.fault("%s lost %v", name, lost)
		}),
	}
	cl := client(append(options, extra...)...)
	go func() {
		defer close(done)
		for {
			select {
			case <-stopped:
				cl.CloseAllowingRebalance()
				return
			default:
			}
			limited, cancel := context.WithTimeout(ctx, 100*time.Millisecond)
			fetches := cl.PollFetches(limited)
			cancel()
			g.Lock()
			fetches.EachError(func(_ string, p int32, err error) {
				if !errors.Is(err, context.DeadlineExceeded) {
					g.fault("%s, partition %d: %v", name, p, err)
				}
			})
			fetches.EachRecord(func(r *kgo.Record) {
				if g.owners[r.Partition] != name {
					g.fault("%s reads partition %d, which it does not own", name, r.Partition)
				}
				g.handled[string(r.Value)]++
			})
			g.Unlock()
			cl.AllowRebalance()
		}
	}()
	return sync.OnceFunc(func() { close(stopped); <-done })
}

func checkGroup(f *feed, balancer kgo.GroupBalancer, arrive func(), seen *sync.WaitGroup) (err error) {
	arrive = sync.OnceFunc(arrive)
	defer arrive()
	g := newGroup("franz-" + balancer.ProtocolName())
	const limit = 40 * time.Second
	leaveA, leaveB := g.join("franz-group", "a", balancer), g.join("franz-group", "b", balancer)
	defer leaveB()
	defer leaveA()
	if err = waitFor(limit, "two members share the partitions", g.sharedBy("a", "b")); err != nil {
		return err
	}
	leaveC := g.join("franz-group", "c", balancer)
	defer leaveC()
	if err = waitFor(limit, "three members share the partitions", g.sharedBy("a", "b", "c")); err != nil {
		return err
	}
	if balancer.ProtocolName() == "range" {
		report("describe-group", checkDescribed(g.id))
	}
	leaveA()
	if err = waitFor(limit, "the two that stay share the partitions", g.sharedBy("b", "c")); err != nil {
		return err
	}
	arrive()
	seen.Wait() // the feed goes on until every group has seen its members come and go
	total := f.stop()
	if err = waitFor(limit, "all records handled", func() bool { g.Lock(); defer g.Unlock(); return len(g.handled) >= total }); err != nil {
		return err
	}
	leaveB()
	leaveC()
	for n, times := range g.handled {
		if times > 1 {
			g.fault("record %s handled %d times", n, times)
		}
	}
	if len(g.faults) > 0 {
		return errors.New(strings.Join(g.faults[:min(5, len(g.faults))], "; "))
	}
	return nil
}

func checkDescribed(id string) error {
	listed, err := admin.ListGroups(ctx)
	if err != nil || !slices.Contains(listed.Groups(), id) {
		return fmt.Errorf("listed: %v %w", listed.Groups(), err)
	}
	found, err := admin.DescribeGroups(ctx, id)
	if err != nil || found[id].Err != nil {
		return errors.Join(err, found[id].Err)
	}
	described := found[id]
	owned := described.AssignedPartitions()["franz-group"]
	if found[id].State != "Stable" || len(found[id].Members) != 3 || len(owned) != 6 {
		return fmt.Errorf("state %s, %d members own %v", found[id].State, len(found[id].Members), owned)
	}
	return nil
}

func checkGroups() error {
	f := startFeed("franz-group")
	balancers := []kgo.GroupBalancer{kgo.RangeBalancer(), kgo.RoundRobinBalancer(), kgo.StickyBalancer(), kgo.CooperativeStickyBalancer()}
	var seen, ended sync.WaitGroup
	seen.Add(len(balancers))
	for _, b := range balancers {
		ended.Go(func() { report("group-"+b.ProtocolName(), checkGroup(f, b, seen.Done, &seen)) })
	}
	ended.Wait()
	f.stop()
	return f.err
}

// checkStatic: a static member that comes back within its session finds its partitions again, without a rebalance.
func checkStatic() error {
	var generations []int32
	for range 2 {
		cl := client(kgo.ConsumerGroup("franz-static"), kgo.InstanceID("one"), kgo.ConsumeTopics("franz-group"), kgo.SessionTimeout(20*time.Second))
		err := waitFor(40*time.Second, "assignment", func() bool { _, generation := cl.GroupMetadata(); return generation > 0 })
		_, generation := cl.GroupMetadata()
		generations = append(generations, generation)
		cl.Close()
		if err != nil {
			return err
		}
	}
	if generations[0] != generations[1] {
		return fmt.Errorf("generations %v", generations)
	}
	return nil
}

func checkResume() error {
	all, err := readAll("franz-group", 0, 1, 2, 3, 4, 5)
	if err != nil {
		return err
	}
	total, count, next := 0, 0, map[int32]int64{}
	for _, records := range all {
		total += len(records)
	}
	read := func(limit int) error {
		cl := client(kgo.ConsumerGroup("franz-resume"), kgo.ConsumeTopics("franz-group"), kgo.DisableAutoCommit(), kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()))
		defer cl.Close()
		limited, cancel := context.WithTimeout(ctx, 40*time.Second)
		defer cancel()
		for count < limit {
			fetches := cl.PollRecords(limited, limit-count)
			if err := fetches.Err(); err != nil {
				return fmt.Errorf("%d of %d records: %w", count, limit, err)
			}
			for _, r := range fetches.Records() {
				if r.Offset != next[r.Partition] {
					return fmt.Errorf("partition %d: offset %d, expected %d", r.Partition, r.Offset, next[r.Partition])
				}
				next[r.Partition], count = r.Offset+1, count+1
			}
		}
		return cl.CommitUncommittedOffsets(ctx)
	}
	if err := read(100); err != nil {
		return err
	}
	stored, err := admin.FetchOffsets(ctx, "franz-resume")
	if err != nil {
		return err
	}
	for p, offset := range next {
		if o, ok := stored.Lookup("franz-group", p); !ok || o.At != offset {
			return fmt.Errorf("partition %d: stored %d, read up to %d", p, o.At, offset)
		}
	}
	return read(total)
}

// checkRelease: a client that speaks the protocol as that release of Kafka did makes a topic, writes, reads in a group, and takes it all away.
func checkRelease(release string) error {
	name := "franz-" + release
	limited, cancel := context.WithTimeout(ctx, 40*time.Second)
	defer cancel()
	cl := client(
		kgo.MaxVersions(kversion.FromString(release)), kgo.ConsumerGroup(name), kgo.DisableAutoCommit(), kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()),
		kgo.MetadataMinAge(100*time.Millisecond),
	)
	defer cl.Close()
	old := kadm.NewClient(cl)
	if _, err := old.CreateTopic(limited, 1, 3, nil, name); err != nil {
		return fmt.Errorf("creating: %w", err)
	}
	if err := cl.ProduceSync(limited, &kgo.Record{Topic: name, Value: []byte(release)}).FirstErr(); err != nil {
		return fmt.Errorf("producing: %w", err)
	}
	cl.AddConsumeTopics(name)
	fetches := cl.PollFetches(limited)
	if read := fetches.Records(); fetches.Err() != nil || len(read) != 1 || string(read[0].Value) != release {
		return fmt.Errorf("%d records read: %w", len(read), fetches.Err())
	}
	if err := cl.CommitUncommittedOffsets(limited); err != nil {
		return fmt.Errorf("committing: %w", err)
	}
	stored, err := old.FetchOffsets(limited, name)
	if o, _ := stored.Lookup(name, 0); err != nil || o.At != 1 {
		return fmt.Errorf("committed %d, expected 1: %w", o.At, err)
	}
	left := cl.LeaveGroupContext(limited)
	_, group := old.DeleteGroup(limited, name)
	_, topic := old.DeleteTopic(limited, name)
	return errors.Join(left, group, topic)
}

func checkErrors() {
	expect := func(name string, expected, found error) {
		if errors.Is(found, expected) {
			found = nil
		} else {
			found = fmt.Errorf("%v, expected %v", found, expected)
		}
		report(name, found)
	}
	expect("topic-exists", kerr.TopicAlreadyExists, create("franz-kill", 1, 3, nil))
	expect("illegal-name", kerr.InvalidTopicException, create("franz topic?", 1, 3, nil))
	expect("rf-above-brokers", kerr.InvalidReplicationFactor, create("franz-four", 1, 4, nil))
	expect("no-partitions", kerr.InvalidPartitions, create("franz-none", 0, 3, nil))
	expect("illegal-config", kerr.InvalidConfig, create("franz-config", 1, 3, map[string]*string{"retention.ms": kadm.StringPtr("soon")}))
	listed, err := admin.ListTopics(ctx, "franz-no-such-topic")
	expect("unknown-topic", kerr.UnknownTopicOrPartition, errors.Join(err, listed["franz-no-such-topic"].Err))
	cl := client(kgo.ProducerBatchMaxBytes(5_000_000), kgo.ProducerBatchCompression(kgo.NoCompression()))
	defer cl.Close()
	largest := make([]byte, maxMessageBytes-batchOverhead)
	report("at-the-limit", cl.ProduceSync(ctx, &kgo.Record{Topic: "franz-times", Value: largest}).FirstErr())
	expect("too-large", kerr.MessageTooLarge, cl.ProduceSync(ctx, &kgo.Record{Topic: "franz-times", Value: append(largest, 0)}).FirstErr())
}

// franzProducer is idempotent, as franz-go's are.
type franzProducer struct{ cl *kgo.Client }

func (p franzProducer) send(r *kgo.Record, done func(error)) {
	p.cl.Produce(ctx, r, func(_ *kgo.Record, err error) { done(err) })
}

func (p franzProducer) close() error {
	defer p.cl.Close()
	limited, cancel := context.WithTimeout(ctx, 60*time.Second)
	defer cancel()
	return p.cl.Flush(limited)
}

func checkDelete() error {
	if _, err := admin.DeleteTopic(ctx, "franz-times"); err != nil {
		return err
	}
	return waitFor(15*time.Second, "topic gone", func() bool {
		listed, err := admin.ListTopics(ctx)
		return err == nil && !listed.Has("franz-times")
	})
}

func checkFranz() {
	report("create", checkCreate())
	report("describe-cluster", checkCluster())
	for c, name := range names {
		report("codec-"+name, checkCodec(c))
	}
	checkOthers(franzReader, "records-franz")
	report("offsets-by-time", checkTimes())
	report("seek-and-pause", checkSeekAndPause())
	report("pattern", checkPattern())
	report("configs", checkConfigs())
	report("admin", libraryAdmin(franzAdmin{}, "franz-times"))
	report("group-feed", checkGroups())
	report("group-admin", libraryGroupAdmin(franzAdmin{}, "franz-admin", "franz-times"))
	report("static-member", checkStatic())
	checkConsumerGroups()
	report("commit-resume", checkResume())
	report("old-versions", func() (err error) {
		for _, release := range []string{"2.1", "2.4", "2.8", "3.3", "3.9"} {
			if e := checkRelease(release); e != nil {
				err = errors.Join(err, fmt.Errorf("%s: %w", release, e))
			}
		}
		return err
	}())
	checkErrors()
	report("refusals-change-nothing", checkRefusals())
	report("bad-input-changes-nothing", checkBadInput())
	report("bad-share-changes-nothing", checkShareBadInput())
	report("delete", checkDelete())
	report("kill-leader", checkKill("franz-kill", franzProducer{client(kgo.ProducerLinger(time.Millisecond))}, true))
}
