package main

// The `login` program of the Go libraries; see ../security/login.py.

import (
	"bufio"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net/url"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/IBM/sarama"
	"github.com/segmentio/kafka-go"
	kafkaplain "github.com/segmentio/kafka-go/sasl/plain"
	kafkascram "github.com/segmentio/kafka-go/sasl/scram"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl"
	"github.com/twmb/franz-go/pkg/sasl/oauth"
	"github.com/twmb/franz-go/pkg/sasl/plain"
	"github.com/twmb/franz-go/pkg/sasl/scram"
	xdg "github.com/xdg-go/scram"
)

type login struct{ url.Values }

func runLogins(library string) {
	roundTrip := map[string]func(login) ([]byte, error){
		"franz": franzLogin, "sarama": saramaLogin, "kafka-go": kafkaGoLogin,
	}[library]
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		if value, err := roundTrip(login{required(url.ParseQuery(lines.Text()))}); err != nil {
			fmt.Printf("error %q\n", err)
		} else {
			fmt.Printf("read %s\n", value)
		}
	}
}

func required[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func (l login) tls() *tls.Config {
	if l.Get("ca") == "" {
		return nil
	}
	config := &tls.Config{RootCAs: x509.NewCertPool()}
	config.RootCAs.AppendCertsFromPEM(required(os.ReadFile(l.Get("ca"))))
	if pem := l.Get("certificate"); pem != "" {
		config.Certificates = []tls.Certificate{required(tls.LoadX509KeyPair(pem, pem))}
	}
	return config
}

func (l login) produce(send func(topic string) error) error {
	for range required(strconv.Atoi(l.Get("records"))) {
		if err := send(l.Get("topic")); err != nil {
			return err
		}
		time.Sleep(100 * time.Millisecond)
	}
	return nil
}

// franzOptions adds the brokers, and the SCRAM-SHA-256 login in LIBRDKAFKA_CONFIG if that is set.
func franzOptions(more ...kgo.Opt) []kgo.Opt {
	options := []kgo.Opt{kgo.SeedBrokers(brokers...), kgo.RecordPartitioner(kgo.ManualPartitioner())}
	if file := os.Getenv("LIBRDKAFKA_CONFIG"); file != "" {
		config := map[string]string{}
		for line := range strings.Lines(string(required(os.ReadFile(file)))) {
			name, value, _ := strings.Cut(strings.TrimSpace(line), "=")
			config[name] = value
		}
		trust := login{url.Values{"ca": {config["ssl.ca.location"]}}}.tls()
		auth := scram.Auth{User: config["sasl.username"], Pass: config["sasl.password"]}
		options = append(options, kgo.DialTLSConfig(trust), kgo.SASL(auth.AsSha256Mechanism()))
	}
	return append(options, more...)
}

func franzLogin(l login) ([]byte, error) {
	auth := scram.Auth{User: l.Get("user"), Pass: l.Get("password"), IsToken: l.Get("variant") == "delegation"}
	mechanisms := map[string][]sasl.Mechanism{
		"PLAIN":         {plain.Auth{User: auth.User, Pass: auth.Pass}.AsMechanism()},
		"SCRAM-SHA-256": {auth.AsSha256Mechanism()},
		"SCRAM-SHA-512": {auth.AsSha512Mechanism()},
		"OAUTHBEARER":   {oauth.Auth{Token: auth.Pass}.AsMechanism()},
	}
	cl := required(kgo.NewClient(kgo.SeedBrokers(l.Get("bootstrap")), kgo.DialTLSConfig(l.tls()),
		kgo.SASL(mechanisms[l.Get("mechanism")]...), kgo.ConsumeTopics(l.Get("topic"))))
	defer cl.Close()
	if err := cl.Ping(ctx); err != nil {
		return nil, err
	}
	if err := l.produce(func(topic string) error {
		return cl.ProduceSync(ctx, &kgo.Record{Topic: topic, Value: []byte(topic)}).FirstErr()
	}); err != nil {
		return nil, err
	}
	fetches := cl.PollRecords(ctx, 1)
	if err := fetches.Err(); err != nil {
		return nil, err
	}
	return fetches.Records()[0].Value, nil
}

// Token implements sarama.AccessTokenProvider.
func (l login) Token() (*sarama.AccessToken, error) {
	return &sarama.AccessToken{Token: l.Get("password")}, nil
}

type saramaScram struct {
	*xdg.ClientConversation
	hash xdg.HashGeneratorFcn
}

func (s *saramaScram) Begin(user, password, authorizationID string) error {
	s.ClientConversation = required(s.hash.NewClient(user, password, authorizationID)).NewConversation()
	return nil
}

func saramaLogin(l login) ([]byte, error) {
	config := sarama.NewConfig()
	config.Producer.Return.Successes = true
	config.Net.TLS.Enable, config.Net.TLS.Config = l.tls() != nil, l.tls()
	auth, mechanism := &config.Net.SASL, l.Get("mechanism")
	auth.Enable, auth.Mechanism = mechanism != "", sarama.SASLMechanism(mechanism)
	auth.User, auth.Password, auth.TokenProvider = l.Get("user"), l.Get("password"), l
	hash := map[string]xdg.HashGeneratorFcn{"SCRAM-SHA-256": xdg.SHA256, "SCRAM-SHA-512": xdg.SHA512}[mechanism]
	auth.SCRAMClientGeneratorFunc = func() sarama.SCRAMClient { return &saramaScram{hash: hash} }
	if l.Get("variant") == "v0" {
		auth.Version, config.ApiVersionsRequest = sarama.SASLHandshakeV0, false
	}
	cl, err := sarama.NewClient([]string{l.Get("bootstrap")}, config)
	if err != nil {
		return nil, err
	}
	defer cl.Close()
	producer := required(sarama.NewSyncProducerFromClient(cl))
	defer producer.Close()
	if err := l.produce(func(topic string) error {
		_, _, err := producer.SendMessage(&sarama.ProducerMessage{Topic: topic, Value: sarama.StringEncoder(topic)})
		return err
	}); err != nil {
		return nil, err
	}
	partition, err := required(sarama.NewConsumerFromClient(cl)).ConsumePartition(l.Get("topic"), 0, 0)
	if err != nil {
		return nil, err
	}
	defer partition.Close()
	return (<-partition.Messages()).Value, nil
}

func kafkaGoLogin(l login) ([]byte, error) {
	dialer := kafka.Dialer{TLS: l.tls()}
	switch user, password := l.Get("user"), l.Get("password"); l.Get("mechanism") {
	case "PLAIN":
		dialer.SASLMechanism = kafkaplain.Mechanism{Username: user, Password: password}
	case "SCRAM-SHA-256":
		dialer.SASLMechanism = required(kafkascram.Mechanism(kafkascram.SHA256, user, password))
	case "SCRAM-SHA-512":
		dialer.SASLMechanism = required(kafkascram.Mechanism(kafkascram.SHA512, user, password))
	}
	conn, err := dialer.DialLeader(ctx, "tcp", l.Get("bootstrap"), l.Get("topic"), 0)
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	if err := l.produce(func(topic string) error {
		_, err := conn.Write([]byte(topic))
		return err
	}); err != nil {
		return nil, err
	}
	message, err := conn.ReadMessage(1 << 20)
	return message.Value, err
}
