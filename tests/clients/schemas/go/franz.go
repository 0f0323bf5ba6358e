package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/bufbuild/protocompile"
	"github.com/hamba/avro/v2"
	"github.com/twmb/franz-go/pkg/sr"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/dynamicpb"
)

var (
	ctx     = context.Background()
	framing sr.ConfluentHeader
)

func referenced(client *sr.Client, schema sr.Schema) string {
	return must(client.SchemaTextByVersion(ctx, schema.References[0].Subject, schema.References[0].Version))
}

func avroSchema(client *sr.Client, schema sr.Schema) avro.Schema {
	avro.MustParse(referenced(client, schema))
	return avro.MustParse(schema.Schema)
}

func franzWrite(url string, j job) record {
	client := must(sr.NewClient(sr.URLs(url)))
	stored := must(client.CreateSchema(ctx, j.Topic+"-value", *parse[sr.Schema](j.Schema)))
	var index []int
	var payload []byte = j.Value
	switch stored.Type {
	case sr.TypeAvro:
		payload = must(avro.Marshal(avroSchema(client, stored.Schema), parse[order](j.Value)))
	case sr.TypeProtobuf:
		index, payload = []int{1}, must(proto.Marshal(orderMessage(j.Value)))
	}
	if j.InHeader {
		return record{payload, must(framing.AppendEncodeGUID(nil, stored.GUID, index))}
	}
	return record{Data: append(must(framing.AppendEncode(nil, stored.ID, index)), payload...)}
}

// franzRead uses only the texts that the registry returns.
func franzRead(url string, j job) any {
	client := must(sr.NewClient(sr.URLs(url)))
	id, guid, payload, err := framing.DecodeIDOrGUID(append(j.Header, j.Data...))
	check(err)
	var schema sr.Schema
	if guid == "" {
		schema = must(client.SchemaByID(ctx, id))
	} else {
		schema = must(client.SchemaByGUID(ctx, guid)).Schema
	}
	switch schema.Type {
	case sr.TypeAvro:
		var value order
		check(avro.Unmarshal(avroSchema(client, schema), payload, &value))
		return value
	case sr.TypeJSON:
		return json.RawMessage(payload)
	}
	index, payload, err := framing.DecodeIndex(payload, 1)
	check(err)
	sources := map[string]string{"main": schema.Schema, schema.References[0].Name: referenced(client, schema)}
	resolver := &protocompile.SourceResolver{Accessor: protocompile.SourceAccessorFromMap(sources)}
	compiler := protocompile.Compiler{Resolver: protocompile.WithStandardImports(resolver)}
	message := dynamicpb.NewMessage(must(compiler.Compile(ctx, "main"))[0].Messages().Get(index[0]))
	check(proto.Unmarshal(payload, message))
	return json.RawMessage(must(protojson.Marshal(message)))
}

func expect(found, wanted any) {
	if fmt.Sprint(found) != fmt.Sprint(wanted) {
		panic(fmt.Sprintf("found %v instead of %v", found, wanted))
	}
}

func errorCode(_ any, err error) int {
	if response, ok := errors.AsType[*sr.ResponseError](err); ok {
		return response.ErrorCode
	}
	return 0
}

// administration takes a subject through levels, modes, deletions and an import.
func administration(url string) {
	const subject = "team/numbers"
	client := must(sr.NewClient(sr.URLs(url)))
	narrow, wide := sr.Schema{Schema: `"int"`}, sr.Schema{Schema: `"long"`}
	expect(len(must(client.SupportedTypes(ctx))), 3)
	first := must(client.CreateSchema(ctx, subject, narrow))
	expect(must(client.LookupSchema(ctx, subject, sr.Schema{Schema: `{"type": "int"}`})).ID, first.ID)
	expect(must(client.SchemaTextByID(ctx, first.ID)), narrow.Schema)
	expect(must(client.SubjectsByID(ctx, first.ID)), []string{subject})
	expect(must(client.SchemaIDsByGUID(ctx, first.GUID))[0].ID, first.ID)

	check(client.SetCompatibility(ctx, sr.SetCompatibility{Level: sr.CompatFull}, subject)[0].Err)
	expect(client.Compatibility(ctx, subject)[0].Level, sr.CompatFull)
	expect(must(client.CheckCompatibility(ctx, subject, -1, wide)).Is, false)
	expect(errorCode(client.CreateSchema(ctx, subject, wide)), 409)
	check(client.ResetCompatibility(ctx, subject)[0].Err)
	check(client.SetMode(ctx, sr.ModeReadOnly, subject)[0].Err)
	expect(errorCode(client.CreateSchema(ctx, subject, wide)), 42205)
	check(client.ResetMode(ctx, subject)[0].Err)
	expect(must(client.CreateSchema(ctx, subject, wide)).Version, 2)

	expect(len(must(client.SchemaReferences(ctx, "shop.Customer", 1))), 1)
	expect(errorCode(client.DeleteSubject(ctx, "shop.Customer", sr.SoftDelete)), 42206)
	expect(errorCode(client.DeleteSubject(ctx, subject, sr.HardDelete)), 40405)
	expect(must(client.DeleteSubject(ctx, subject, sr.SoftDelete)), []int{1, 2})
	expect(must(client.SchemaByID(ctx, first.ID)).Schema, narrow.Schema)
	expect(must(client.DeleteSubject(ctx, subject, sr.HardDelete)), []int{1, 2})
	expect(errorCode(client.SchemaByID(ctx, first.ID)), 40403)

	check(client.SetMode(ctx, sr.ModeImport, ":.old:numbers")[0].Err)
	expect(must(client.RegisterSchema(ctx, ":.old:numbers", wide, 700, 7)), 700)
	expect(must(client.SchemaByVersion(ctx, ":.old:numbers", 7)).ID, 700)
	expect(must(client.Contexts(ctx)), []string{".", ".old"})
}
