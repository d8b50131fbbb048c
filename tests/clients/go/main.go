// Runs one case with segmentio/kafka-go: cases BOOTSTRAP CLAIM. A failed check panics.
package main

import (
	"context"
	"fmt"
	"os"
	"reflect"
	"time"

	"github.com/segmentio/kafka-go"
)

var claims = map[string]func(*world){}

// claim registers a case. cases/external.py finds these calls in the source.
func claim(name string, run func(*world)) {
	claims[name] = run
}

func main() {
	ctx, cancel := context.WithTimeout(context.Background(), 80*time.Second)
	defer cancel()
	// The client sees a new topic only when it refreshes its metadata.
	transport := &kafka.Transport{MetadataTTL: 500 * time.Millisecond}
	client := &kafka.Client{Addr: kafka.TCP(os.Args[1]), Transport: transport}
	claims[os.Args[2]](&world{ctx, client, fmt.Sprintf("go-%d-%d", os.Getpid(), time.Now().UnixNano())})
}

// world holds the deadline and the client of a case, and the name of its topic and its group.
type world struct {
	ctx    context.Context
	client *kafka.Client
	name   string
}

// createTopic takes the topic's configs as alternating keys and values.
func (w *world) createTopic(partitions int, configs ...string) {
	topic := kafka.TopicConfig{Topic: w.name, NumPartitions: partitions, ReplicationFactor: -1}
	for i := 0; i < len(configs); i += 2 {
		topic.ConfigEntries = append(topic.ConfigEntries, kafka.ConfigEntry{ConfigName: configs[i], ConfigValue: configs[i+1]})
	}
	check(must(w.client.CreateTopics(w.ctx, &kafka.CreateTopicsRequest{Topics: []kafka.TopicConfig{topic}})).Errors[w.name])
	w.awaitPartitions(partitions)
}

// awaitPartitions waits until the topic has this many partitions, and their leaders serve requests.
func (w *world) awaitPartitions(count int) {
	w.eventually(fmt.Sprint(count, " partitions"), func() bool {
		partitions := must(w.client.Metadata(w.ctx, &kafka.MetadataRequest{Topics: []string{w.name}})).Topics[0].Partitions
		for _, partition := range partitions {
			topics := map[string][]kafka.OffsetRequest{w.name: {kafka.LastOffsetOf(partition.ID)}}
			response, err := w.client.ListOffsets(w.ctx, &kafka.ListOffsetsRequest{Topics: topics})
			if err != nil || response.Topics[w.name][0].Error != nil {
				return false
			}
		}
		return len(partitions) == count
	})
}

func (w *world) writer() *kafka.Writer {
	return &kafka.Writer{Addr: w.client.Addr, Transport: w.client.Transport, Topic: w.name,
		RequiredAcks: kafka.RequireAll, BatchTimeout: 10 * time.Millisecond}
}

// reader joins the group, or reads partition 0 if the group is empty.
func (w *world) reader(group string) *kafka.Reader {
	return kafka.NewReader(kafka.ReaderConfig{Brokers: []string{w.client.Addr.String()}, Topic: w.name, GroupID: group,
		MaxWait: time.Second, HeartbeatInterval: 200 * time.Millisecond, JoinGroupBackoff: 200 * time.Millisecond})
}

// read returns the records of partition 0 from the offset first through the offset last.
func (w *world) read(first, last int64) (messages []kafka.Message) {
	reader := w.reader("")
	defer reader.Close()
	check(reader.SetOffset(first))
	for reader.Offset() <= last {
		messages = append(messages, must(reader.FetchMessage(w.ctx)))
	}
	return messages
}

func (w *world) eventually(what string, holds func() bool) {
	for !holds() {
		if w.ctx.Err() != nil {
			panic("timed out waiting for " + what)
		}
		time.Sleep(100 * time.Millisecond)
	}
}

// numbered returns records with distinct keys, values and timestamps.
func numbered(prefix string, count int) (messages []kafka.Message) {
	start := time.Now().Add(-time.Hour)
	for i := 0; i < count; i++ {
		messages = append(messages, kafka.Message{Key: fmt.Append(nil, i), Value: fmt.Append(nil, prefix, i),
			Time: start.Add(time.Duration(i) * time.Second)})
	}
	return messages
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

func equal[T any](got, want T, what string) {
	if !reflect.DeepEqual(got, want) {
		panic(fmt.Sprintf("%s: got %.300s, want %.300s", what, fmt.Sprint(got), fmt.Sprint(want)))
	}
}
