// Producing and consuming.

package main

import (
	"bytes"
	"errors"
	"fmt"

	"github.com/segmentio/kafka-go"
)

func init() {
	claim("batches_come_back_whole_with_gzip", withWriter(kafka.Gzip, kafka.RequireAll))
	claim("batches_come_back_whole_with_snappy", withWriter(kafka.Snappy, kafka.RequireAll))
	claim("batches_come_back_whole_with_lz4", withWriter(kafka.Lz4, kafka.RequireAll))
	claim("batches_come_back_whole_with_zstd", withWriter(kafka.Zstd, kafka.RequireAll))
	claim("records_arrive_with_acks_0", withWriter(0, kafka.RequireNone))
	claim("records_arrive_with_acks_1", withWriter(0, kafka.RequireOne))
	claim("records_arrive_with_acks_all", withWriter(0, kafka.RequireAll))

	claim("headers_keep_duplicates_and_bytes", func(w *world) {
		sent := numbered("v", 1)
		sent[0].Headers = []kafka.Header{{Key: "b", Value: []byte{0, 255}}, {Key: "a"}, {Key: "b", Value: []byte("2")}}
		w.roundTrip(w.writer(), sent)
	})

	claim("null_and_empty_keys_and_values_stay_apart", func(w *world) {
		w.createTopic(1)
		sent := []kafka.Message{{Key: []byte{}}, {Value: []byte{}}}
		check(w.writer().WriteMessages(w.ctx, sent...))
		// Reader returns nil for both, so this uses Client.
		fetched := must(w.client.Fetch(w.ctx, &kafka.FetchRequest{Topic: w.name, MinBytes: 1, MaxBytes: 1 << 20}))
		for _, message := range sent {
			record := must(fetched.Records.ReadRecord())
			equal(record.Key == nil, message.Key == nil, "the key is null")
			equal(record.Value == nil, message.Value == nil, "the value is null")
		}
	})

	claim("ten_megabytes_of_large_records_come_back", func(w *world) {
		sent := numbered("v", 20)
		for i := range sent {
			sent[i].Value = bytes.Repeat([]byte{byte(i)}, 500_000)
		}
		w.roundTrip(w.writer(), sent)
	})

	claim("a_batch_above_max_message_bytes_is_rejected", func(w *world) {
		w.createTopic(1, "max.message.bytes", "1000")
		var failures kafka.WriteErrors
		err := w.writer().WriteMessages(w.ctx, kafka.Message{Value: make([]byte, 2000)})
		equal(errors.As(err, &failures) && errors.Is(failures[0], kafka.MessageSizeTooLarge), true, fmt.Sprint(err))
	})

	claim("offsets_are_found_by_time", func(w *world) {
		sent := numbered("v", 10)
		w.roundTrip(w.writer(), sent)
		reader := w.reader("")
		check(reader.SetOffsetAt(w.ctx, sent[7].Time))
		equal(must(reader.FetchMessage(w.ctx)).Offset, 7, "the first offset")
	})
}

func withWriter(codec kafka.Compression, acks kafka.RequiredAcks) func(*world) {
	return func(w *world) {
		writer := w.writer()
		writer.Compression, writer.RequiredAcks = codec, acks
		w.roundTrip(writer, numbered("v", 100))
	}
}

// roundTrip writes the records to a new topic, and checks that a reader gets them back.
func (w *world) roundTrip(writer *kafka.Writer, sent []kafka.Message) {
	w.createTopic(1)
	check(writer.WriteMessages(w.ctx, sent...))
	for i, got := range w.read(0, int64(len(sent)-1)) {
		equal(got.Offset, int64(i), "the offset")
		equal(got.Key, sent[i].Key, "the key")
		equal(got.Value, sent[i].Value, "the value")
		equal(got.Headers, sent[i].Headers, "the headers")
		equal(got.Time.UnixMilli(), sent[i].Time.UnixMilli(), "the timestamp")
	}
}
