// Round trips over TLS and SASL with franz-go, sarama or kafka-go, as the first argument says.
// The command is in tests/conformance/README.md.
package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"os"
	"time"

	"conformance/wire"

	"github.com/IBM/sarama"
	kafkago "github.com/segmentio/kafka-go"
	kafkagoplain "github.com/segmentio/kafka-go/sasl/plain"
	kafkagoscram "github.com/segmentio/kafka-go/sasl/scram"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl"
	"github.com/twmb/franz-go/pkg/sasl/oauth"
	"github.com/twmb/franz-go/pkg/sasl/plain"
	franzscram "github.com/twmb/franz-go/pkg/sasl/scram"
	"github.com/xdg-go/scram"
)

type command struct {
	Op, Address, CA, Identity, Mechanism, User, Secret, Topic string

	Values  []string
	PauseMs int `json:"pause_ms"`
	tls     *tls.Config
}

func (c *command) loadTLS() error {
	if c.CA == "" {
		return nil
	}
	authority, err := os.ReadFile(c.CA)
	c.tls = &tls.Config{RootCAs: x509.NewCertPool()}
	c.tls.RootCAs.AppendCertsFromPEM(authority)
	if err != nil || c.Identity == "" {
		return err
	}
	pair, err := tls.LoadX509KeyPair(c.Identity+".pem", c.Identity+".key")
	c.tls.Certificates = []tls.Certificate{pair}
	return err
}

func (c *command) sendAll(send func([]byte) error) error {
	for _, value := range c.Values {
		if err := send([]byte(value)); err != nil {
			return err
		}
		time.Sleep(time.Duration(c.PauseMs) * time.Millisecond)
	}
	return nil
}

func withFranz(ctx context.Context, c *command) (read []string, err error) {
	options := []kgo.Opt{kgo.SeedBrokers(c.Address), kgo.DefaultProduceTopic(c.Topic), kgo.DialTLSConfig(c.tls)}
	if c.Mechanism != "" {
		options = append(options, kgo.SASL(map[string]sasl.Mechanism{
			"PLAIN":         plain.Auth{User: c.User, Pass: c.Secret}.AsMechanism(),
			"SCRAM-SHA-256": franzscram.Auth{User: c.User, Pass: c.Secret}.AsSha256Mechanism(),
			"SCRAM-SHA-512": franzscram.Auth{User: c.User, Pass: c.Secret}.AsSha512Mechanism(),
			"OAUTHBEARER":   oauth.Auth{Token: c.Secret}.AsMechanism(),
		}[c.Mechanism]))
	}
	client, err := kgo.NewClient(options...)
	if err != nil {
		return nil, err
	}
	defer client.Close()
	if err = client.Ping(ctx); err != nil {
		return nil, err
	}
	err = c.sendAll(func(value []byte) error { return client.ProduceSync(ctx, kgo.SliceRecord(value)).FirstErr() })
	client.AddConsumeTopics(c.Topic)
	for err == nil && len(read) < len(c.Values) {
		fetches := client.PollFetches(ctx)
		fetches.EachRecord(func(record *kgo.Record) { read = append(read, string(record.Value)) })
		err = fetches.Err()
	}
	return read, err
}

// Token makes a command a sarama.AccessTokenProvider.
func (c *command) Token() (*sarama.AccessToken, error) {
	return &sarama.AccessToken{Token: c.Secret}, nil
}

// sarama leaves SCRAM itself to the application.
type saramaScram struct {
	*scram.ClientConversation
	hash scram.HashGeneratorFcn
}

func (s *saramaScram) Begin(user, password, authorizationID string) error {
	client, err := s.hash.NewClient(user, password, authorizationID)
	if err == nil {
		s.ClientConversation = client.NewConversation()
	}
	return err
}

func withSarama(ctx context.Context, c *command) (read []string, err error) {
	config := sarama.NewConfig()
	config.Producer.Return.Successes, config.Producer.Retry.Max, config.Metadata.Retry.Max = true, 0, 0
	config.Net.TLS.Enable, config.Net.TLS.Config = c.tls != nil, c.tls
	login := &config.Net.SASL
	login.Enable, login.Mechanism = c.Mechanism != "", sarama.SASLMechanism(c.Mechanism)
	login.User, login.Password, login.TokenProvider = c.User, c.Secret, c
	hashes := map[string]scram.HashGeneratorFcn{"SCRAM-SHA-256": scram.SHA256, "SCRAM-SHA-512": scram.SHA512}
	login.SCRAMClientGeneratorFunc = func() sarama.SCRAMClient { return &saramaScram{hash: hashes[c.Mechanism]} }
	producer, err := sarama.NewSyncProducer([]string{c.Address}, config)
	if err != nil {
		return nil, err
	}
	defer producer.Close()
	err = c.sendAll(func(value []byte) error {
		_, _, err := producer.SendMessage(&sarama.ProducerMessage{Topic: c.Topic, Value: sarama.ByteEncoder(value)})
		return err
	})
	if err != nil {
		return nil, err
	}
	consumer, err := sarama.NewConsumer([]string{c.Address}, config)
	if err != nil {
		return nil, err
	}
	defer consumer.Close()
	partition, err := consumer.ConsumePartition(c.Topic, 0, 0)
	if err != nil {
		return nil, err
	}
	defer partition.Close()
	for range c.Values {
		select {
		case message := <-partition.Messages():
			read = append(read, string(message.Value))
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
	return read, nil
}

// kafka-go has two implementations of the login: the Transport writes here, and the Dialer reads.
func withKafkaGo(ctx context.Context, c *command) (read []string, err error) {
	transport := &kafkago.Transport{TLS: c.tls}
	defer transport.CloseIdleConnections()
	switch c.Mechanism {
	case "PLAIN":
		transport.SASL = kafkagoplain.Mechanism{Username: c.User, Password: c.Secret}
	case "SCRAM-SHA-256":
		transport.SASL, err = kafkagoscram.Mechanism(kafkagoscram.SHA256, c.User, c.Secret)
	case "SCRAM-SHA-512":
		transport.SASL, err = kafkagoscram.Mechanism(kafkagoscram.SHA512, c.User, c.Secret)
	}
	if err != nil {
		return nil, err
	}
	writer := &kafkago.Writer{Addr: kafkago.TCP(c.Address), Topic: c.Topic, Transport: transport, BatchSize: 1, RequiredAcks: kafkago.RequireAll}
	defer writer.Close()
	if err = c.sendAll(func(value []byte) error { return writer.WriteMessages(ctx, kafkago.Message{Value: value}) }); err != nil {
		return nil, err
	}
	dialer := &kafkago.Dialer{TLS: c.tls, SASLMechanism: transport.SASL}
	reader := kafkago.NewReader(kafkago.ReaderConfig{Brokers: []string{c.Address}, Topic: c.Topic, Dialer: dialer, MaxWait: time.Second / 2})
	defer reader.Close()
	for range c.Values {
		message, err := reader.ReadMessage(ctx)
		if err != nil {
			return nil, err
		}
		read = append(read, string(message.Value))
	}
	return read, nil
}

func respond(family string, c *command) wire.Reply {
	if c.Op == "hello" {
		return wire.Reply{"client": family, "cannot": []string{}}
	}
	if err := c.loadTLS(); err != nil {
		return wire.Reply{"error": err.Error()}
	}
	ctx, cancel := context.WithTimeout(context.Background(), wire.Timeout)
	defer cancel()
	families := map[string]func(context.Context, *command) ([]string, error){"franz-go": withFranz, "sarama": withSarama, "kafka-go": withKafkaGo}
	read, err := families[family](ctx, c)
	if err != nil {
		return wire.Reply{"error": err.Error()}
	}
	return wire.Reply{"values": read}
}

func main() {
	input, output := json.NewDecoder(os.Stdin), json.NewEncoder(os.Stdout)
	for {
		c := &command{}
		if input.Decode(c) != nil || output.Encode(respond(os.Args[1], c)) != nil {
			return
		}
	}
}
