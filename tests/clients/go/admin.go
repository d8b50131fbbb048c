// Administration of topics and configs.

package main

import "github.com/segmentio/kafka-go"

func init() {
	claim("topics_are_created_grown_deleted_and_created_again", func(w *world) {
		w.roundTrip(w.writer(), numbered("old", 3))
		grow := kafka.CreatePartitionsRequest{Topics: []kafka.TopicPartitionsConfig{{Name: w.name, Count: 3}}}
		check(must(w.client.CreatePartitions(w.ctx, &grow)).Errors[w.name])
		w.awaitPartitions(3)
		check(must(w.client.DeleteTopics(w.ctx, &kafka.DeleteTopicsRequest{Topics: []string{w.name}})).Errors[w.name])
		w.awaitPartitions(0)
		w.roundTrip(w.writer(), numbered("new", 3))
	})

	claim("configs_are_described_and_altered", func(w *world) {
		w.createTopic(1, "retention.ms", "1000000")
		w.awaitConfig("retention.ms", "1000000")
		alter := kafka.IncrementalAlterConfigsRequest{Resources: []kafka.IncrementalAlterConfigsRequestResource{{
			ResourceType: kafka.ResourceTypeTopic, ResourceName: w.name,
			Configs: []kafka.IncrementalAlterConfigsRequestConfig{{Name: "retention.ms", Value: "2000000"}},
		}}}
		check(must(w.client.IncrementalAlterConfigs(w.ctx, &alter)).Resources[0].Error)
		w.awaitConfig("retention.ms", "2000000")
	})
}

func (w *world) awaitConfig(key, value string) {
	describe := kafka.DescribeConfigsRequest{Resources: []kafka.DescribeConfigRequestResource{{
		ResourceType: kafka.ResourceTypeTopic, ResourceName: w.name, ConfigNames: []string{key},
	}}}
	w.eventually(key+"="+value, func() bool {
		entries := must(w.client.DescribeConfigs(w.ctx, &describe)).Resources[0].ConfigEntries
		return len(entries) == 1 && entries[0].ConfigValue == value
	})
}
