package main

// Bad requests about transactions, compacted topics and consumer groups (KIP-848).

import (
	"errors"
	"fmt"
	"hash/crc32"
	"reflect"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"
)

// badName is a transactional id with an open transaction, its compacted topic, and a group.
const badName = "bad-txn"

type badRequest struct {
	key     kmsg.Key
	version int16
	// In the notation of refusals. NAME is badName. OWNER is its producer id and epoch, STALE has
	// an older epoch, and OTHER has another producer id.
	request string
	errors  string
}

func heartbeatWith(regex, assignor string) string {
	return fmt.Sprintf(`NAME, "member", 0, null, null, 10000, [], %q, %q, []`, regex, assignor)
}

var (
	staleEpoch = []badRequest{
		{kmsg.InitProducerID, 3, `NAME, 10000, STALE`, "INVALID_PRODUCER_EPOCH"},
		{kmsg.InitProducerID, 5, `NAME, 10000, STALE`, "PRODUCER_FENCED"},
		{kmsg.AddPartitionsToTxn, 1, `NAME, STALE, [[NAME, [1]]]`, "INVALID_PRODUCER_EPOCH"},
		{kmsg.AddPartitionsToTxn, 3, `NAME, STALE, [[NAME, [1]]]`, "PRODUCER_FENCED"},
		{kmsg.AddOffsetsToTxn, 1, `NAME, STALE, NAME`, "INVALID_PRODUCER_EPOCH"},
		{kmsg.AddOffsetsToTxn, 4, `NAME, STALE, NAME`, "PRODUCER_FENCED"},
		{kmsg.TxnOffsetCommit, 3, `NAME, NAME, STALE, -1, "", null, [[NAME, null, [[0, 1]]]]`, "INVALID_PRODUCER_EPOCH"},
		{kmsg.TxnOffsetCommit, 5, `NAME, NAME, STALE, -1, "", null, [[NAME, null, [[0, 1]]]]`, "INVALID_PRODUCER_EPOCH"},
		{kmsg.EndTxn, 1, `NAME, STALE, true`, "INVALID_PRODUCER_EPOCH"},
		{kmsg.EndTxn, 4, `NAME, STALE, false`, "PRODUCER_FENCED"},
		{kmsg.EndTxn, 5, `NAME, STALE, true`, "PRODUCER_FENCED"},
	}
	unknownTransaction = []badRequest{
		{kmsg.AddPartitionsToTxn, 3, `"no", OWNER, [[NAME, [1]]]`, "INVALID_PRODUCER_ID_MAPPING"},
		{kmsg.AddPartitionsToTxn, 3, `NAME, OTHER, [[NAME, [1]]]`, "INVALID_PRODUCER_ID_MAPPING"},
		{kmsg.AddPartitionsToTxn, 3, `NAME, OWNER, [[NAME, [1, 9]]]`, "OPERATION_NOT_ATTEMPTED UNKNOWN_TOPIC_OR_PARTITION"},
		{kmsg.AddOffsetsToTxn, 4, `"no", OWNER, NAME`, "INVALID_PRODUCER_ID_MAPPING"},
		{kmsg.TxnOffsetCommit, 3, `NAME, NAME, OWNER, -1, "", null, [[NAME, null, [[0, 1]]]]`, "INVALID_TXN_STATE"},
		{kmsg.EndTxn, 4, `"no", OWNER, true`, "INVALID_PRODUCER_ID_MAPPING"},
		{kmsg.EndTxn, 5, `"no", OWNER, false`, "INVALID_PRODUCER_ID_MAPPING"},
		{kmsg.EndTxn, 5, `NAME, OTHER, true`, "INVALID_PRODUCER_ID_MAPPING"},
		{kmsg.DescribeTransactions, 0, `["no"]`, "TRANSACTIONAL_ID_NOT_FOUND"},
	}
	badTimeout = []badRequest{
		{kmsg.InitProducerID, 5, `NAME, 900001`, "INVALID_TRANSACTION_TIMEOUT"},
		{kmsg.InitProducerID, 5, `"no", 2147483647`, "INVALID_TRANSACTION_TIMEOUT"},
		{kmsg.InitProducerID, 0, `"no", 0`, "INVALID_TRANSACTION_TIMEOUT"},
	}
	badRegex = []badRequest{
		{kmsg.ConsumerGroupHeartbeat, 1, heartbeatWith("(", "uniform"), "INVALID_REGULAR_EXPRESSION"},
		{kmsg.ConsumerGroupHeartbeat, 1, heartbeatWith("a{100000000}", "uniform"), "INVALID_REGULAR_EXPRESSION"},
		{kmsg.ListTransactions, 2, `[], [], -1, "("`, "INVALID_REGULAR_EXPRESSION"},
		{kmsg.ListTransactions, 2, `[], [], -1, "a{100000000}"`, "INVALID_REGULAR_EXPRESSION"},
	}
	badAssignor = []badRequest{{kmsg.ConsumerGroupHeartbeat, 1, heartbeatWith("a", "no"), "UNSUPPORTED_ASSIGNOR"}}
)

func clientOfVersion(key kmsg.Key, version int16) *kgo.Client {
	versions := kversion.Stable()
	versions.SetMaxKeyVersion(int16(key), version)
	return client(kgo.MaxVersions(versions))
}

// openTransaction has one record in partition 0 of badName. Node 1 leads both partitions.
type openTransaction struct {
	producer *kgo.Client
	id       int64
	epoch    int16
}

func beginBadTransaction() (t openTransaction, err error) {
	t.producer = client(kgo.TransactionalID(badName), kgo.TransactionTimeout(10*time.Minute),
		kgo.MetadataMinAge(100*time.Millisecond))
	topic := `[[NAME, -1, -1, [[0, [1]], [1, [1]]], [["cleanup.policy", "compact"], ["min.insync.replicas", "1"]]]]`
	// Each initialization raises the epoch, so that epoch 0 is stale and not the previous one.
	initialize := badRequest{kmsg.InitProducerID, 5, `NAME, 10000`, ""}
	if err = t.send([]badRequest{{kmsg.CreateTopics, 7, topic, ""}, initialize, initialize}); err != nil {
		return t, err
	}
	if err = t.producer.BeginTransaction(); err != nil {
		return t, err
	}
	t.id, t.epoch, err = t.producer.ProducerID(ctx)
	return t, errors.Join(err, t.producer.ProduceSync(ctx, &kgo.Record{Topic: badName, Key: []byte("k")}).FirstErr())
}

func (t openTransaction) send(rows []badRequest) (wrong error) {
	words := strings.NewReplacer("NAME", `"`+badName+`"`, "OWNER", fmt.Sprint(t.id, ",", t.epoch),
		"STALE", fmt.Sprint(t.id, ",0"), "OTHER", fmt.Sprint(t.id+1, ",", t.epoch))
	for _, row := range rows {
		cl := clientOfVersion(row.key, row.version)
		if found := refusal(cl, row.key, words.Replace(row.request)); found != row.errors {
			why := fmt.Errorf("%s %d %s: %q, expected %q;", row.key.Name(), row.version, row.request, found, row.errors)
			wrong = errors.Join(wrong, why)
		}
		cl.Close()
	}
	return wrong
}

// produce sends a transactional batch of one record, and compares the error.
func (t openTransaction) produce(version int16, partition int32, key []byte, expected string) error {
	const transactional, lengthEnd, crcEnd = 0x10, 12, 21
	record := kmsg.Record{Key: key}
	record.Length = int32(len(record.AppendTo(nil)) - 1)
	batch := kmsg.RecordBatch{Magic: 2, Attributes: transactional, ProducerID: t.id, ProducerEpoch: t.epoch,
		NumRecords: 1, Records: record.AppendTo(nil)}
	if partition == 0 {
		batch.FirstSequence = 1
	}
	unsealed := batch.AppendTo(nil)
	batch.Length = int32(len(unsealed) - lengthEnd)
	batch.CRC = int32(crc32.Checksum(unsealed[crcEnd:], crc32.MakeTable(crc32.Castagnoli)))
	partitions := []kmsg.ProduceRequestTopicPartition{{Partition: partition, Records: batch.AppendTo(nil)}}
	request := kmsg.ProduceRequest{TransactionID: kmsg.StringPtr(badName), Acks: -1, TimeoutMillis: 30_000,
		Topics: []kmsg.ProduceRequestTopic{{Topic: badName, Partitions: partitions}}}
	cl := clientOfVersion(kmsg.Produce, version)
	defer cl.Close()
	response, err := cl.Broker(1).Request(ctx, &request)
	if err != nil {
		return err
	}
	if found := strings.Join(errorsIn(reflect.ValueOf(response).Elem()), " "); found != expected {
		return fmt.Errorf("Produce %d to partition %d: %q, expected %q;", version, partition, found, expected)
	}
	return nil
}

// badInputState describes what the requests could have changed.
func badInputState() (string, error) {
	fresh := kadm.NewClient(client())
	defer fresh.Close()
	transactions, e1 := fresh.DescribeTransactions(ctx, badName, "no")
	ends, e2 := fresh.ListEndOffsets(ctx, badName)
	stable, e3 := fresh.ListCommittedOffsets(ctx, badName)
	groups, e4 := fresh.ListGroups(ctx)
	_, hasGroup := groups[badName]
	own := transactions[badName]
	return fmt.Sprintln(own.State, own.ProducerEpoch, own.TimeoutMillis, own.Topics, transactions["no"].Err,
		ends, stable, hasGroup), errors.Join(e1, e2, e3, e4)
}

// checkBadInput reports on each kind of bad input, and fails itself if anything has changed.
func checkBadInput() error {
	t, err := beginBadTransaction()
	defer t.producer.Close()
	if err != nil {
		return err
	}
	before, err := badInputState()
	if err != nil {
		return err
	}
	key, stale := []byte("k"), openTransaction{id: t.id}
	report("bad-epoch", errors.Join(t.send(staleEpoch),
		stale.produce(10, 0, key, "INVALID_PRODUCER_EPOCH"), stale.produce(12, 1, key, "INVALID_PRODUCER_EPOCH")))
	report("bad-transaction", errors.Join(t.send(unknownTransaction),
		t.produce(10, 1, key, "INVALID_TXN_STATE"), t.produce(11, 1, key, "TRANSACTION_ABORTABLE")))
	report("bad-timeout", t.send(badTimeout))
	report("bad-null-key", t.produce(12, 0, nil, "INVALID_RECORD"))
	report("bad-regex", t.send(badRegex))
	report("bad-assignor", t.send(badAssignor))
	after, err := badInputState()
	if err == nil && after != before {
		err = fmt.Errorf("before: %s after: %s", before, after)
	}
	return errors.Join(err, t.producer.EndTransaction(ctx, kgo.TryCommit))
}
