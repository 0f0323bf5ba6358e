package main

// The `share` program of franz-go; see ../queues/consumers.py.

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

const shareWait = 200 * time.Millisecond

var ackKinds = map[string]kgo.AckStatus{
	"accept": kgo.AckAccept, "release": kgo.AckRelease, "reject": kgo.AckReject, "renew": kgo.AckRenew,
}

type shareMember struct {
	clientID string
	client   *kgo.Client
	held     []*kgo.Record
	ackError atomic.Pointer[error]
}

func franzShare(clientID string) error {
	members := map[string]chan []string{}
	for input := bufio.NewScanner(os.Stdin); input.Scan(); {
		words := strings.Fields(input.Text())
		id := words[0]
		if members[id] == nil {
			members[id] = make(chan []string, 1)
			go (&shareMember{clientID: clientID}).serve(id, members[id])
		}
		members[id] <- words[1:]
	}
	return io.EOF
}

func (m *shareMember) serve(id string, commands <-chan []string) {
	for command := range commands {
		var result []string
		var err error
		switch command[0] {
		case "open":
			err = m.open(command[1], command[2], command[4], command[5])
		case "poll":
			result, err = m.poll(command[1])
		case "ack":
			err = m.acknowledge(command[1:])
		case "close":
			m.client.Close()
		default:
			err = fmt.Errorf("unknown command %q", command)
		}
		if err != nil {
			fmt.Printf("%s error %q\n", id, err)
		} else {
			fmt.Println(id, "ok", strings.Join(result, " "))
		}
	}
}

func (m *shareMember) open(group, topic, acquireMode, maxRecords string) error {
	limit, err := strconv.ParseInt(maxRecords, 10, 32)
	if err != nil {
		return err
	}
	options := []kgo.Opt{
		kgo.ClientID(m.clientID), kgo.ShareGroup(group), kgo.ConsumeTopics(topic), kgo.ShareMaxRecords(int32(limit)),
		kgo.MetadataMinAge(shareWait),
		kgo.ShareAckCallback(func(_ *kgo.Client, results kgo.ShareAckResults) {
			if err := results.Error(); err != nil {
				m.ackError.Store(&err)
			}
		}),
	}
	if acquireMode == "record_limit" {
		// Close waits for a fetch in flight, by default for 5 s.
		options = append(options, kgo.ShareMaxRecordsStrict(), kgo.FetchMaxWait(shareWait))
	}
	m.client = client(options...)
	return nil
}

func (m *shareMember) poll(milliseconds string) (records []string, err error) {
	timeout, err := time.ParseDuration(milliseconds + "ms")
	if err != nil {
		return nil, err
	}
	limited, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	fetches := m.client.PollFetches(limited)
	if err := fetches.Err(); err != nil && !errors.Is(err, context.DeadlineExceeded) {
		return nil, err
	}
	m.held = fetches.Records()
	for _, r := range m.held {
		value := cmp.Or(string(r.Value), "NULL")
		records = append(records, fmt.Sprintf("%d:%d:%s:%s", r.Offset, r.DeliveryCount(), r.Key, value))
	}
	return records, nil
}

func (m *shareMember) acknowledge(kinds []string) error {
	for i, kind := range kinds {
		m.held[i].Ack(ackKinds[kind])
	}
	if err := m.client.FlushAcks(ctx); err != nil {
		return err
	}
	if err := m.ackError.Swap(nil); err != nil {
		return *err
	}
	return nil
}
