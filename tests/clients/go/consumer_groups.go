package main

// Groups of the consumer protocol (KIP-848) with franz-go, while records keep arriving. In every
// check, each partition has one owner at a time and each record is read once.

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

// consumerGroup reads the topic that has its name. After the first error it no longer waits.
type consumerGroup struct {
	*group
	members map[string]func()
	err     error
}

func (g *consumerGroup) start(name string, options ...kgo.Opt) {
	options = append(options, kgo.HeartbeatInterval(200*time.Millisecond), kgo.FetchMaxWait(100*time.Millisecond))
	g.members[name] = g.join(g.id, name, kgo.CooperativeStickyBalancer(), options...)
}

func (g *consumerGroup) stop(name string) {
	g.members[name]()
	delete(g.members, name)
}

func (g *consumerGroup) wait(what string, holds func() bool) {
	if g.err == nil {
		g.err = waitFor(60*time.Second, what, holds)
	}
}

// settle waits until the members share the partitions in a stable group of this type.
func (g *consumerGroup) settle(groupType string) {
	names := slices.Sorted(maps.Keys(g.members))
	g.wait(fmt.Sprintf("a stable %s group of %v", groupType, names), func() bool {
		if !g.sharedBy(names...)() {
			return false
		}
		listed, err := admin.ListGroupsByType(ctx, []string{groupType}, "Stable")
		return err == nil && slices.Contains(listed.Groups(), g.id)
	})
}

func (g *consumerGroup) describe() kadm.DescribedConsumerGroup {
	described, err := admin.DescribeConsumerGroups(ctx, g.id)
	g.err = errors.Join(g.err, err, described[g.id].Err)
	return described[g.id]
}

func (g *consumerGroup) rebalance() {
	for _, name := range []string{"a", "b", "c"} {
		g.start(name, kgo.ServerSideBalancer())
		g.settle("consumer")
	}
	g.stop("a")
	g.settle("consumer")
}

func (g *consumerGroup) regex() {
	// franz-go joins only after its own metadata shows a matching topic.
	g.start("a", kgo.ServerSideBalancer(), kgo.ConsumeRegex(), kgo.ConsumeTopics("franz-consumer-reg.*"),
		kgo.MetadataMinAge(time.Second), kgo.MetadataMaxAge(time.Second))
	g.settle("consumer")
	for _, member := range g.describe().Members {
		if member.SubscribedTopicRegex == nil || *member.SubscribedTopicRegex == "" {
			g.err = errors.New("the coordinator did not get the pattern")
		}
	}
}

func (g *consumerGroup) static() {
	g.start("a", kgo.ServerSideBalancer(), kgo.InstanceID("one"))
	g.start("b", kgo.ServerSideBalancer())
	g.settle("consumer")
	before := g.describe().Epoch
	g.stop("a")
	g.start("c", kgo.ServerSideBalancer(), kgo.InstanceID("one"))
	g.settle("consumer")
	if after := g.describe().Epoch; after != before {
		g.err = errors.Join(g.err, fmt.Errorf("group epoch %d, then %d", before, after))
	}
}

// migration replaces two classic members one at a time, then replaces them back.
func (g *consumerGroup) migration() {
	replace := func(name, groupType string, options ...kgo.Opt) {
		g.stop(name)
		g.start(name, options...)
		g.settle(groupType)
	}
	g.start("a")
	g.start("b")
	g.settle("classic")
	replace("a", "consumer", kgo.ServerSideBalancer())
	replace("b", "consumer", kgo.ServerSideBalancer())
	replace("a", "consumer")
	replace("b", "classic")
}

func runConsumerGroup(name string, scenario func(*consumerGroup)) error {
	g := &consumerGroup{group: newGroup("franz-consumer-" + name), members: map[string]func(){}}
	if err := create(g.id, 6, 3, nil); err != nil {
		return err
	}
	g.wait("the topic is in sync", inSync(g.id, 6))
	records := startFeed(g.id)
	scenario(g)
	total := records.stop()
	g.wait("all records are read", func() bool { g.Lock(); defer g.Unlock(); return len(g.handled) >= total })
	for member := range g.members {
		g.stop(member)
	}
	for record, times := range g.handled {
		if times > 1 {
			g.fault("record %s was read %d times", record, times)
		}
	}
	if len(g.faults) > 0 {
		return errors.Join(g.err, errors.New(strings.Join(g.faults, "; ")))
	}
	return errors.Join(g.err, records.err)
}

func checkConsumerGroups() {
	var running sync.WaitGroup
	running.Go(func() { report("consumer-rebalance", runConsumerGroup("rebalance", (*consumerGroup).rebalance)) })
	running.Go(func() { report("consumer-regex", runConsumerGroup("regex", (*consumerGroup).regex)) })
	running.Go(func() { report("consumer-static", runConsumerGroup("static", (*consumerGroup).static)) })
	running.Go(func() { report("consumer-migration", runConsumerGroup("migration", (*consumerGroup).migration)) })
	running.Wait()
}
