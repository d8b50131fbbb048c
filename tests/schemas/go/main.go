// Reads a job of test_clients.py, and prints its document as a record, and its records as documents.
package main

import (
	"context"
	"encoding/json"
	"os"

	"github.com/bufbuild/protocompile"
	"github.com/hamba/avro/v2"
	"github.com/twmb/franz-go/pkg/sr"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/dynamicpb"
)

func check(err error) {
	if err != nil {
		panic(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

// Converts between JSON and the payload of a record, with only what the registry has under the id.
func codec(client *sr.Client, id int, index []int) (encode, decode func([]byte) []byte) {
	ctx := context.Background()
	schema, texts := must(client.SchemaByID(ctx, id)), map[string]string{}
	for _, reference := range schema.References {
		texts[reference.Name] = must(client.SchemaByVersion(ctx, reference.Subject, reference.Version)).Schema.Schema
	}
	switch schema.Type {
	case sr.TypeAvro:
		for _, text := range texts {
			avro.MustParse(text)
		}
		parsed, value := avro.MustParse(schema.Schema), map[string]any{}
		return func(in []byte) []byte { check(json.Unmarshal(in, &value)); return must(avro.Marshal(parsed, value)) },
			func(in []byte) []byte { check(avro.Unmarshal(parsed, in, &value)); return must(json.Marshal(value)) }
	case sr.TypeProtobuf:
		texts["main.proto"] = schema.Schema
		resolver := protocompile.WithStandardImports(&protocompile.SourceResolver{Accessor: protocompile.SourceAccessorFromMap(texts)})
		message := must((&protocompile.Compiler{Resolver: resolver}).Compile(ctx, "main.proto"))[0].Messages().Get(index[0])
		for _, nested := range index[1:] {
			message = message.Messages().Get(nested)
		}
		value := dynamicpb.NewMessage(message)
		return func(in []byte) []byte { check(protojson.Unmarshal(in, value)); return must(proto.Marshal(value)) },
			func(in []byte) []byte { check(proto.Unmarshal(in, value)); return must(protojson.Marshal(value)) }
	}
	same := func(in []byte) []byte { return in }
	return same, same
}

func main() {
	var job struct {
		URL, Topic string
		Schema     sr.Schema
		Index      []int
		Document   json.RawMessage
		Records    [][]byte
	}
	check(json.NewDecoder(os.Stdin).Decode(&job))
	client, header, documents := must(sr.NewClient(sr.URLs(job.URL))), sr.ConfluentHeader{}, []json.RawMessage{}
	for _, record := range job.Records {
		id, payload, err := header.DecodeID(record)
		var index []int
		if err == nil && job.Index != nil {
			index, payload, err = header.DecodeIndex(payload, 8)
		}
		check(err)
		_, decode := codec(client, id, index)
		documents = append(documents, decode(payload))
	}
	id := must(client.CreateSchema(context.Background(), job.Topic+"-value", job.Schema)).ID
	encode, _ := codec(client, id, job.Index)
	record := append(must(header.AppendEncode(nil, id, job.Index)), encode(job.Document)...)
	check(json.NewEncoder(os.Stdout).Encode(map[string]any{"record": record, "documents": documents}))
}
