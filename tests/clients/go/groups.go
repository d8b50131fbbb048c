// Consumer groups.

package main

import "github.com/segmentio/kafka-go"

func init() {
	claim("a_group_of_three_reads_each_record_once_and_resumes_at_its_commits", func(w *world) {
		w.createTopic(3)
		members := []*kafka.Reader{w.reader(w.name), w.reader(w.name), w.reader(w.name)}
		w.eventually("a stable group of three", func() bool {
			described, err := w.client.DescribeGroups(w.ctx, &kafka.DescribeGroupsRequest{GroupIDs: []string{w.name}})
			return err == nil && described.Groups[0].GroupState == "Stable" && len(described.Groups[0].Members) == 3
		})
		// The writer assigns partitions round-robin.
		check(w.writer().WriteMessages(w.ctx, numbered("old", 30)...))
		values := map[string]bool{}
		for _, member := range members {
			for offset := int64(0); offset < 10; offset++ {
				message := must(member.ReadMessage(w.ctx))
				equal(message.Offset, offset, "the offset")
				values[string(message.Value)] = true
			}
		}
		equal(len(values), 30, "distinct records")
		for _, member := range members {
			check(member.Close())
		}

		check(w.writer().WriteMessages(w.ctx, numbered("new", 3)...))
		successor := w.reader(w.name)
		for range members {
			equal(must(successor.ReadMessage(w.ctx)).Offset, 10, "the first offset after the commit")
		}
		check(successor.Close())
	})
}
