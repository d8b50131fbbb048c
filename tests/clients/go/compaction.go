// Compacted topics.

package main

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"time"

	"github.com/segmentio/kafka-go"
	"github.com/segmentio/kafka-go/protocol"
)

func init() {
	// Compaction empties the batches at offsets 1 and 2. Reader panics if a Fetch response includes them.
	claim("a_compacted_topic_of_an_idempotent_producer_is_read_from_every_offset", func(w *world) {
		w.createTopic(1, "cleanup.policy", "compact", "segment.ms", "1000", "min.cleanable.dirty.ratio", "0.01")
		var producer *kafka.ProducerSession
		w.eventually("a producer id", func() bool {
			response, err := w.client.InitProducerID(w.ctx, &kafka.InitProducerIDRequest{ProducerID: -1, ProducerEpoch: -1})
			if err == nil && response.Error == nil {
				producer = response.Producer
			}
			return producer != nil
		})
		for sequence, key := range []string{"x", "a", "a", "a"} {
			w.produceIdempotently(producer, sequence, key)
		}
		// After segment.ms, the next record rolls the segment.
		time.Sleep(1200 * time.Millisecond)
		w.produceIdempotently(producer, 4, "y")
		w.eventually("compaction", func() bool { return len(w.read(0, 4)) <= 3 })

		for first, want := range []string{"0:x 3:a 4:y ", "3:a 4:y ", "3:a 4:y ", "3:a 4:y ", "4:y "} {
			got := ""
			for _, message := range w.read(int64(first), 4) {
				got += fmt.Sprintf("%d:%s ", message.Offset, message.Key)
			}
			equal(got, want, fmt.Sprint("the records from offset ", first))
		}
	})
}

// produceIdempotently sends a batch of one record. kafka-go has no idempotent producer, so this sets the header fields.
func (w *world) produceIdempotently(producer *kafka.ProducerSession, sequence int, key string) {
	const sizePrefixLen, crcAt, attributesAt, producerIDAt, epochAt, sequenceAt = 4, 17, 21, 43, 51, 53
	record := kafka.Record{Time: time.Now(), Key: kafka.NewBytes([]byte(key)), Value: kafka.NewBytes([]byte("v"))}
	records := protocol.RecordSet{Version: 2, Records: kafka.NewRecordReader(record)}
	var encoded bytes.Buffer
	must(records.WriteTo(&encoded))
	batch := encoded.Bytes()[sizePrefixLen:]
	binary.BigEndian.PutUint64(batch[producerIDAt:], uint64(producer.ProducerID))
	binary.BigEndian.PutUint16(batch[epochAt:], uint16(producer.ProducerEpoch))
	binary.BigEndian.PutUint32(batch[sequenceAt:], uint32(sequence))
	binary.BigEndian.PutUint32(batch[crcAt:], crc32.Checksum(batch[attributesAt:], crc32.MakeTable(crc32.Castagnoli)))
	request := kafka.RawProduceRequest{Topic: w.name, RequiredAcks: kafka.RequireAll, RawRecords: protocol.RawRecordSet{Reader: &encoded}}
	check(must(w.client.RawProduce(w.ctx, &request)).Error)
}
