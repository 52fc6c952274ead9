// Load on coordinators by franz-go, for scripts/bench-transactions. Prints one line of JSON.
//
//	BOOTSTRAP transact TOPIC INTERVAL_MS PRODUCERS each writes a record, and commits it when the interval is over
//	BOOTSTRAP commit TOPIC COUNT GROUPS PARTITIONS METADATA_BYTES
//	BOOTSTRAP register COUNT                       so many transactional ids
package main

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const connections, window = 32, 4 * time.Second

var ctx, epoch = context.Background(), time.Now()

type figures = map[string]float64

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func number(argument int) int { return must(strconv.Atoi(os.Args[argument])) }

func connect(options ...kgo.Opt) *kgo.Client {
	return must(kgo.NewClient(append(options, kgo.SeedBrokers(os.Args[1]))...))
}

func together(clients int, work func(int)) {
	var all sync.WaitGroup
	for client := range clients {
		all.Add(1)
		go func() { defer all.Done(); work(client) }()
	}
	all.Wait()
}

func transact(topic string, interval time.Duration, producers int) figures {
	warmup := 2*time.Second + 6*interval
	var committed atomic.Int64
	var ended atomic.Bool
	go func() {
		together(producers, func(client int) {
			producer := connect(kgo.TransactionalID(fmt.Sprint(topic, client)), kgo.ProducerLinger(0), kgo.RecordPartitioner(kgo.RoundRobinPartitioner()))
			time.Sleep(interval * time.Duration(client) / time.Duration(producers))
			for began := time.Since(epoch); began < warmup+window; began = time.Since(epoch) {
				must(0, producer.BeginTransaction())
				must(producer.ProduceSync(ctx, &kgo.Record{Topic: topic, Value: []byte(began.String())}).First())
				time.Sleep(began + interval - time.Since(epoch))
				must(0, producer.EndTransaction(ctx, kgo.TryCommit))
				if began >= warmup {
					committed.Add(1)
				}
			}
		})
		ended.Store(true)
	}()
	consumer, latencies := connect(kgo.ConsumeTopics(topic), kgo.FetchIsolationLevel(kgo.ReadCommitted())), []float64{}
	for !ended.Load() || int64(len(latencies)) < committed.Load() {
		soon, cancel := context.WithTimeout(ctx, 100*time.Millisecond)
		consumer.PollFetches(soon).EachRecord(func(record *kgo.Record) {
			if began := must(time.ParseDuration(string(record.Value))); began >= warmup {
				latencies = append(latencies, (time.Since(epoch)-began).Seconds()*1000)
			}
		})
		cancel()
	}
	slices.Sort(latencies)
	return figures{"rate": float64(len(latencies)) / window.Seconds(), "p99": latencies[len(latencies)*99/100]}
}

// Send so many requests, each until it is taken, one at a time on each connection.
func ask(count int, send func(*kgo.Broker, int) int16) figures {
	together(connections, func(client int) {
		broker := connect().SeedBrokers()[0]
		for index := client; index < count; index += connections {
			for err := kerr.ErrorForCode(send(broker, index)); err != nil; err = kerr.ErrorForCode(send(broker, index)) {
				if !kerr.IsRetriable(err) {
					panic(err)
				}
				time.Sleep(5 * time.Millisecond)
			}
		}
	})
	return figures{"rate": float64(count) / time.Since(epoch).Seconds()}
}

// Have the internal topic of a kind of coordinators made.
func find(kind int8) {
	must((&kmsg.FindCoordinatorRequest{CoordinatorType: kind, CoordinatorKeys: []string{"any"}}).RequestWith(ctx, connect().SeedBrokers()[0]))
}

func commit(name string, count, groups, partitions int, metadata string) figures {
	find(0)
	described := must((&kmsg.MetadataRequest{Topics: []kmsg.MetadataRequestTopic{{Topic: &name}}}).RequestWith(ctx, connect()))
	topic := kmsg.OffsetCommitRequestTopic{Topic: name, TopicID: described.Topics[0].TopicID}
	for partition := range int32(partitions) {
		topic.Partitions = append(topic.Partitions, kmsg.OffsetCommitRequestTopicPartition{Partition: partition, Metadata: &metadata})
	}
	return ask(count, func(broker *kgo.Broker, index int) int16 {
		request := kmsg.NewPtrOffsetCommitRequest()
		request.Group, request.Topics = fmt.Sprint("g", index%groups), []kmsg.OffsetCommitRequestTopic{topic}
		return must(request.RequestWith(ctx, broker)).Topics[0].Partitions[0].ErrorCode
	})
}

func register(count int) figures {
	find(1)
	return ask(count, func(broker *kgo.Broker, index int) int16 {
		request := kmsg.NewPtrInitProducerIDRequest()
		request.TransactionalID, request.TransactionTimeoutMillis = kmsg.StringPtr(fmt.Sprint("t", index)), 60_000
		return must(request.RequestWith(ctx, broker)).ErrorCode
	})
}

func main() {
	modes := map[string]func() figures{
		"transact": func() figures {
			return transact(os.Args[3], time.Duration(number(4))*time.Millisecond, number(5))
		},
		"commit": func() figures {
			return commit(os.Args[3], number(4), number(5), number(6), strings.Repeat("m", number(7)))
		},
		"register": func() figures { return register(number(3)) },
	}
	must(0, json.NewEncoder(os.Stdout).Encode(modes[os.Args[2]]()))
}
