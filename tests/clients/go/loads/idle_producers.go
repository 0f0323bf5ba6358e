package main

import (
	"hash/crc32"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// idleProducers leaves `keys` producer ids in partition 0. It then returns the brokers' CPU
// milliseconds for a small record at 50 per second, and for a MB of bulk records.
func idleProducers() figures {
	const idsPerRequest, smallRecords, megabytes = 500, 750, 100
	client := newClient(kgo.ProducerLinger(0))
	send := func(bytes int) { check(client.ProduceSync(ctx, &kgo.Record{Value: make([]byte, bytes)}).FirstErr()) }
	send(1)
	for first := 0; first < *keys; first += idsPerRequest {
		retry(func() (any, error) { return nil, writeFirstBatches(client, first, min(first+idsPerRequest, *keys)) })
	}
	time.Sleep(6 * time.Second) // for the snapshot of the new ids
	start := brokerCPU()
	for range smallRecords {
		send(1)
		time.Sleep(20 * time.Millisecond)
	}
	middle := brokerCPU()
	for range 2 * megabytes {
		send(500_000)
	}
	return figures{"small record": 1000 * (middle - start) / smallRecords, "MB": 1000 * (brokerCPU() - middle) / megabytes}
}

func writeFirstBatches(client *kgo.Client, first, end int) error {
	const unusedIDs = 1 << 40 // far above those that the cluster hands out
	metadata := must(kadm.NewClient(client).Metadata(ctx, *topic)).Topics[*topic]
	data := kmsg.ProduceRequestTopic{Topic: *topic, TopicID: metadata.ID}
	for id := first; id < end; id++ {
		data.Partitions = append(data.Partitions, kmsg.ProduceRequestTopicPartition{Records: firstBatch(unusedIDs + int64(id))})
	}
	request := kmsg.ProduceRequest{Acks: -1, TimeoutMillis: 30_000, Topics: []kmsg.ProduceRequestTopic{data}}
	response, err := request.RequestWith(ctx, client.Broker(int(metadata.Partitions[0].Leader)))
	if err != nil {
		return err
	}
	for _, result := range response.Topics[0].Partitions {
		if result.ErrorCode != 0 {
			return kerr.ErrorForCode(result.ErrorCode)
		}
	}
	return nil
}

func firstBatch(producerID int64) []byte {
	const lengthEnd, crcEnd = 12, 21
	now := time.Now().UnixMilli()
	empty := kmsg.Record{Length: 6}
	batch := kmsg.RecordBatch{Magic: 2, FirstTimestamp: now, MaxTimestamp: now, ProducerID: producerID, NumRecords: 1, Records: empty.AppendTo(nil)}
	encoded := batch.AppendTo(nil)
	batch.Length = int32(len(encoded) - lengthEnd)
	batch.CRC = int32(crc32.Checksum(encoded[crcEnd:], crc32.MakeTable(crc32.Castagnoli)))
	return batch.AppendTo(nil)
}
