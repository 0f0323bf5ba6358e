package main

// Bad requests about share groups, with the errors that Apache Kafka returns.

import (
	"encoding/json"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const (
	// badShare is a share group and its topic, whose one partition is on node 1.
	badShare       = "bad-share"
	badShareMember = "AAAAAAAAAAAAAAAAAAAAZA"
)

// A shareRequest is in the notation of refusals. NAME is badShare, TOPIC its topic id, and CLASSIC
// a classic group. MEMBER holds offsets 0 to 2, and OTHER has no session. SESSION is NAME, MEMBER
// and the next session epoch. LIMITS are a fetch's fields up to the acquire mode.
type shareRequest struct {
	key     kmsg.Key
	request string
	errors  string
}

func acknowledging(batches, expected string) shareRequest {
	return shareRequest{kmsg.ShareAcknowledge, `SESSION, false, [[TOPIC, [[0, [` + batches + `]]]]]`, expected}
}

var (
	badShareHeartbeats = []shareRequest{
		{kmsg.ShareGroupHeartbeat, `"", OTHER, 0, null, [NAME]`, "INVALID_REQUEST"},
		{kmsg.ShareGroupHeartbeat, `NAME, "", 0, null, [NAME]`, "INVALID_REQUEST"},
		{kmsg.ShareGroupHeartbeat, `NAME, OTHER, 0, "", [NAME]`, "INVALID_REQUEST"},
		{kmsg.ShareGroupHeartbeat, `NAME, OTHER, 0, null, []`, "INVALID_REQUEST"},
		{kmsg.ShareGroupHeartbeat, `NAME, OTHER, -2`, "INVALID_REQUEST"},
		{kmsg.ShareGroupHeartbeat, `NAME, OTHER, 1`, "UNKNOWN_MEMBER_ID"},
		{kmsg.ShareGroupHeartbeat, `NAME, OTHER, -1`, "UNKNOWN_MEMBER_ID"},
		{kmsg.ShareGroupHeartbeat, `NAME, MEMBER, 99`, "FENCED_MEMBER_EPOCH"},
		{kmsg.ShareGroupHeartbeat, `"no", OTHER, 1`, "GROUP_ID_NOT_FOUND"},
	}
	badGroupTypes = []shareRequest{
		{kmsg.ShareGroupHeartbeat, `CLASSIC, OTHER, 0, null, [NAME]`, "GROUP_ID_NOT_FOUND"},
		{kmsg.ShareGroupDescribe, `[CLASSIC]`, "GROUP_ID_NOT_FOUND"},
		{kmsg.AlterShareGroupOffsets, `CLASSIC, [[NAME, [[0, 0]]]]`, "GROUP_ID_NOT_FOUND"},
		{kmsg.DeleteShareGroupOffsets, `CLASSIC, [[NAME]]`, "GROUP_ID_NOT_FOUND"},
		{kmsg.ConsumerGroupHeartbeat, heartbeatWith("a", "uniform"), "GROUP_ID_NOT_FOUND"},
		{kmsg.JoinGroup, `NAME, 10000, 10000, "", null, "consumer", [["range", []]]`, "INCONSISTENT_GROUP_PROTOCOL"},
		{kmsg.OffsetCommit, `NAME, -1, "", null, -1, [[NAME, TOPIC, [[0, 1]]]]`, "GROUP_ID_NOT_FOUND"},
		{kmsg.OffsetDelete, `NAME, [[NAME, [[0]]]]`, "GROUP_ID_NOT_FOUND"},
		{kmsg.DescribeGroups, `[NAME]`, "GROUP_ID_NOT_FOUND"},
	}
	badShareAdmin = []shareRequest{
		{kmsg.ShareGroupDescribe, `["no"]`, "GROUP_ID_NOT_FOUND"},
		{kmsg.DescribeShareGroupOffsets, `[["no"]]`, ""},
		{kmsg.DescribeShareGroupOffsets, `[[NAME, [["no", [0]]]]]`, ""},
		{kmsg.AlterShareGroupOffsets, `"", [[NAME, [[0, 0]]]]`, "INVALID_GROUP_ID"},
		{kmsg.AlterShareGroupOffsets, `NAME, [[NAME, [[0, 3]]]]`, "NON_EMPTY_GROUP"},
		{kmsg.DeleteShareGroupOffsets, `"", [[NAME]]`, "INVALID_GROUP_ID"},
		{kmsg.DeleteShareGroupOffsets, `"no", [[NAME]]`, "GROUP_ID_NOT_FOUND"},
		{kmsg.DeleteShareGroupOffsets, `NAME, [[NAME]]`, "NON_EMPTY_GROUP"},
		{kmsg.DeleteGroups, `[NAME]`, "NON_EMPTY_GROUP"},
	}
	badShareSessions = []shareRequest{
		{kmsg.ShareFetch, `null, OTHER, 0, LIMITS`, "INVALID_REQUEST"},
		{kmsg.ShareFetch, `NAME, "", 0, LIMITS`, "INVALID_REQUEST"},
		{kmsg.ShareFetch, `NAME, OTHER, 1, LIMITS`, "SHARE_SESSION_NOT_FOUND"},
		{kmsg.ShareFetch, `NAME, OTHER, -1, LIMITS`, "SHARE_SESSION_NOT_FOUND"},
		{kmsg.ShareFetch, `NAME, MEMBER, 9999, LIMITS`, "INVALID_SHARE_SESSION_EPOCH"},
		{kmsg.ShareFetch, `NAME, OTHER, 0, LIMITS, false, [[TOPIC, [[0, 0, [[0, 0, [1]]]]]]]`, "INVALID_REQUEST"},
		{kmsg.ShareAcknowledge, `NAME, MEMBER, 0`, "INVALID_SHARE_SESSION_EPOCH"},
		{kmsg.ShareAcknowledge, `NAME, MEMBER, 9999`, "INVALID_SHARE_SESSION_EPOCH"},
		{kmsg.ShareAcknowledge, `NAME, OTHER, 1`, "SHARE_SESSION_NOT_FOUND"},
	}
	// A batch is its first offset, last offset and types: 1 accept, 2 release, 3 reject, 4 renew.
	badAcknowledgements = []shareRequest{
		acknowledging(`[1, 0, [1]]`, "INVALID_REQUEST"),
		acknowledging(`[1, 2, [1]], [0, 0, [1]]`, "INVALID_REQUEST"),
		acknowledging(`[0, 0, []]`, "INVALID_REQUEST"),
		acknowledging(`[0, 2, [1, 1]]`, "INVALID_REQUEST"),
		acknowledging(`[0, 0, [9]]`, "INVALID_REQUEST"),
		acknowledging(`[0, 0, [4]]`, "INVALID_REQUEST"),
		acknowledging(`[0, 99, [1]]`, "INVALID_REQUEST"),
		acknowledging(`[99, 99, [1]]`, "INVALID_REQUEST"),
		acknowledging(`[2, 2, [1]]`, ""),
		acknowledging(`[2, 2, [1]]`, "INVALID_RECORD_STATE"),
		acknowledging(`[1, 2, [3]]`, "INVALID_RECORD_STATE"),
		{kmsg.ShareAcknowledge, `SESSION, false, [[TOPIC, [[9, [[0, 0, [1]]]]]]]`, "UNKNOWN_TOPIC_OR_PARTITION"},
		{kmsg.ShareAcknowledge, `SESSION, false, [[[9], [[0, [[0, 0, [1]]]]]]]`, "UNKNOWN_TOPIC_ID"},
	}
)

type shareSession struct {
	client  *kgo.Client
	topicID [16]byte
	epoch   int
}

func (s *shareSession) send(rows ...shareRequest) (wrong error) {
	topicID, err := json.Marshal(s.topicID)
	if err != nil {
		return err
	}
	for _, row := range rows {
		words := strings.NewReplacer("NAME", strconv.Quote(badShare), "CLASSIC", `"bad-share-classic"`,
			"MEMBER", strconv.Quote(badShareMember), "OTHER", `"AAAAAAAAAAAAAAAAAAAAZQ"`, "TOPIC", string(topicID),
			"SESSION", fmt.Sprintf("%q, %q, %d", badShare, badShareMember, s.epoch), "LIMITS", "500, 1, 9999, 9, 9, 0")
		if strings.HasPrefix(row.request, "SESSION") {
			s.epoch++
		}
		if found := refusal(s.client, row.key, words.Replace(row.request)); found != row.errors {
			why := fmt.Errorf("%s %s: %q, expected %q;", row.key.Name(), row.request, found, row.errors)
			wrong = errors.Join(wrong, why)
		}
	}
	return wrong
}

// acquire creates the topic and the groups, and acquires three records.
func (s *shareSession) acquire() error {
	topic := `[[NAME, -1, -1, [[0, [1]]], [["min.insync.replicas", "1"]]]]`
	if err := s.send(shareRequest{kmsg.CreateTopics, topic, ""}); err != nil {
		return err
	}
	records := []*kgo.Record{{Topic: badShare}, {Topic: badShare}, {Topic: badShare}}
	if err := s.client.ProduceSync(ctx, records...).FirstErr(); err != nil {
		return err
	}
	topics, err := admin.ListTopics(ctx, badShare)
	if err != nil {
		return err
	}
	s.topicID = topics[badShare].ID
	if err := s.send(
		shareRequest{kmsg.OffsetCommit, `CLASSIC, -1, "", null, -1, [[NAME, TOPIC, [[0, 1]]]]`, ""},
		shareRequest{kmsg.AlterShareGroupOffsets, `NAME, [[NAME, [[0, 0]]]]`, ""},
		shareRequest{kmsg.ShareGroupHeartbeat, `NAME, MEMBER, 0, null, [NAME]`, ""},
	); err != nil {
		return err
	}
	timeout := waitFor(30*time.Second, "three acquired records", func() bool {
		err = s.send(shareRequest{kmsg.ShareFetch, `SESSION, LIMITS, false, [[TOPIC, [[0]]]]`, ""},
			shareRequest{kmsg.ShareAcknowledge, `SESSION, true, [[TOPIC, [[0, [[0, 2, [4]]]]]]]`, ""})
		return err == nil
	})
	return errors.Join(timeout, err)
}

// checkShareBadInput reports on each kind of bad input, and fails itself if the member has lost
// its locks, its session or its membership.
func checkShareBadInput() error {
	s := shareSession{client: client(kgo.MetadataMinAge(100 * time.Millisecond))}
	defer s.client.Close()
	if err := s.acquire(); err != nil {
		return err
	}
	report("bad-share-heartbeat", s.send(badShareHeartbeats...))
	report("bad-share-group-type", s.send(badGroupTypes...))
	report("bad-share-admin", s.send(badShareAdmin...))
	report("bad-share-session", s.send(badShareSessions...))
	report("bad-share-acknowledgement", s.send(badAcknowledgements...))
	return s.send(acknowledging(`[0, 1, [1]]`, ""), shareRequest{kmsg.ShareGroupHeartbeat, `NAME, MEMBER, -1`, ""})
}
