package main

import (
	"encoding/json"
	"os"
	"strings"

	"github.com/confluentinc/confluent-kafka-go/v2/kafka"
	"github.com/confluentinc/confluent-kafka-go/v2/schemaregistry"
	"github.com/confluentinc/confluent-kafka-go/v2/schemaregistry/serde"
	"github.com/confluentinc/confluent-kafka-go/v2/schemaregistry/serde/avrov2"
	"github.com/confluentinc/confluent-kafka-go/v2/schemaregistry/serde/jsonschema"
	"github.com/confluentinc/confluent-kafka-go/v2/schemaregistry/serde/protobuf"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protodesc"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/descriptorpb"
	"google.golang.org/protobuf/types/dynamicpb"
)

// orderType takes the place of generated code.
func orderType() protoreflect.MessageType {
	var set descriptorpb.FileDescriptorSet
	check(proto.Unmarshal(must(os.ReadFile(os.Args[3]+"/order.pb")), &set))
	return must(dynamicpb.NewTypes(must(protodesc.NewFiles(&set))).FindMessageByName("shop.Order"))
}

func orderMessage(text []byte) proto.Message {
	message := orderType().New().Interface()
	check(protojson.Unmarshal(text, message))
	return message
}

func confluentClient(url string) schemaregistry.Client {
	config := schemaregistry.NewConfig(url)
	if strings.Contains(url, "@") {
		config.BasicAuthCredentialsSource = "URL"
	}
	return must(schemaregistry.NewClient(config))
}

func confluentWrite(url string, j job) record {
	client := confluentClient(url)
	var serializer serde.Serializer
	var base *serde.BaseSerializer
	var value any = parse[order](j.Value)
	switch j.Format {
	case "AVRO":
		s := must(avrov2.NewSerializer(client, serde.ValueSerde, avrov2.NewSerializerConfig()))
		serializer, base = s, &s.BaseSerializer
	case "JSON":
		s := must(jsonschema.NewSerializer(client, serde.ValueSerde, jsonschema.NewSerializerConfig()))
		serializer, base = s, &s.BaseSerializer
	default:
		s := must(protobuf.NewSerializer(client, serde.ValueSerde, protobuf.NewSerializerConfig()))
		serializer, base, value = s, &s.BaseSerializer, orderMessage(j.Value)
	}
	if j.Format != "PROTOBUF" {
		must(client.Register(j.Topic+"-value", *parse[schemaregistry.SchemaInfo](j.Schema), false))
		base.Conf.AutoRegisterSchemas, base.Conf.UseLatestVersion = false, true
	}
	if !j.InHeader {
		return record{Data: must(serializer.Serialize(j.Topic, value))}
	}
	base.SchemaIDSerializer = serde.HeaderSchemaIDSerializer
	headers, data, err := serializer.SerializeWithHeaders(j.Topic, value)
	check(err)
	return record{data, headers[0].Value}
}

func confluentRead(url string, j job) any {
	client := confluentClient(url)
	var headers []kafka.Header
	if j.Header != nil {
		headers = []kafka.Header{{Key: "__value_schema_id", Value: j.Header}}
	}
	var deserializer serde.Deserializer
	switch j.Format {
	case "AVRO":
		deserializer = must(avrov2.NewDeserializer(client, serde.ValueSerde, avrov2.NewDeserializerConfig()))
	case "JSON":
		config := jsonschema.NewDeserializerConfig()
		config.EnableValidation = true
		deserializer = must(jsonschema.NewDeserializer(client, serde.ValueSerde, config))
	default:
		d := must(protobuf.NewDeserializer(client, serde.ValueSerde, protobuf.NewDeserializerConfig()))
		check(d.ProtoRegistry.RegisterMessage(orderType()))
		message := must(d.DeserializeWithHeaders(j.Topic, headers, j.Data))
		return json.RawMessage(must(protojson.Marshal(message.(proto.Message))))
	}
	var value order
	check(deserializer.DeserializeWithHeadersInto(j.Topic, headers, j.Data, &value))
	return value
}
