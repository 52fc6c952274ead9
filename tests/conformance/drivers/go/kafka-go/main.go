// kafka-go: only its Reader, which has a record parser of its own. It returns transaction markers and aborted records as messages.
package main

import (
	"context"
	"errors"
	"os"
	"time"

	"conformance/wire"

	kafka "github.com/segmentio/kafka-go"
)

func settings(command *wire.Command) kafka.ReaderConfig {
	return kafka.ReaderConfig{Brokers: []string{os.Args[1]}, Topic: command.Topic, MaxWait: time.Second}
}

func read(reader *kafka.Reader, count int) (wire.Reply, error) {
	ctx, cancel := context.WithTimeout(context.Background(), wire.Timeout)
	defer cancel()
	records := []wire.Record{}
	for len(records) < count {
		message, err := reader.FetchMessage(ctx)
		if errors.Is(err, context.DeadlineExceeded) {
			break
		} else if err != nil {
			return nil, err
		}
		timestamp := message.Time.UnixMilli()
		record := wire.Record{
			Partition: int32(message.Partition), Offset: message.Offset, Key: message.Key, Value: message.Value,
			Headers: []wire.Header{}, Timestamp: &timestamp,
		}
		for _, header := range message.Headers {
			record.Headers = append(record.Headers, wire.Header{Name: header.Key, Value: header.Value})
		}
		records = append(records, record)
	}
	return wire.Reply{"records": records}, nil
}

func consume(command *wire.Command) (wire.Reply, error) {
	config := settings(command)
	config.Partition = int(command.Partition)
	reader := kafka.NewReader(config)
	defer reader.Close()
	if err := reader.SetOffset(command.Offset); err != nil {
		return nil, err
	}
	return read(reader, command.Count)
}

// group reads as a member, and commits nothing.
func group(command *wire.Command) (wire.Reply, error) {
	config := settings(command)
	config.GroupID = command.Group
	reader := kafka.NewReader(config)
	defer reader.Close()
	return read(reader, command.Count)
}

func hello(*wire.Command) (wire.Reply, error) {
	version := wire.Version("github.com/segmentio/kafka-go")
	return wire.Reply{"client": "kafka-go " + version, "cannot": []string{}}, nil
}

func main() {
	wire.Serve(map[string]func(*wire.Command) (wire.Reply, error){"hello": hello, "consume": consume, "group": group})
}
