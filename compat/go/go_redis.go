package main

import (
	"bufio"
	"context"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/redis/go-redis/v9"
)

func connectGoRedis(h harness, number int, readsReplicas bool) redis.UniversalClient {
	switch h.mode {
	case "cluster":
		return redis.NewClusterClient(&redis.ClusterOptions{Addrs: h.addresses, ReadOnly: readsReplicas})
	case "sentinel":
		options := redis.FailoverOptions{MasterName: master, SentinelAddrs: h.addresses, ReplicaOnly: readsReplicas}
		return redis.NewFailoverClient(&options)
	default:
		return redis.NewClient(&redis.Options{Addr: h.address(number)})
	}
}

// drive runs the commands of standard input. See suites/drivers.py.
func drive(h harness) {
	client := connectGoRedis(h, 0, false)
	lines := bufio.NewScanner(os.Stdin)
	for lines.Scan() {
		var words []any
		for word := range strings.FieldsSeq(lines.Text()) {
			words = append(words, word)
		}
		switch reply, err := client.Do(context.Background(), words...).Text(); err {
		case nil:
			fmt.Println("+" + reply)
		case redis.Nil:
			fmt.Println("_")
		default:
			fmt.Printf("-%q\n", err)
		}
	}
}

func onEachPrimary(ctx context.Context, client redis.UniversalClient, run func(context.Context, *redis.Client) error) {
	if cluster, ok := client.(*redis.ClusterClient); ok {
		equal(cluster.ForEachMaster(ctx, run), nil)
	} else {
		equal(run(ctx, client.(*redis.Client)), nil)
	}
}

func checkGoRedis(h harness) {
	one, other := connectGoRedis(h, 0, false), connectGoRedis(h, 1, false)
	h.check("replicas_serve_the_writes_of_a_pipeline", func(ctx context.Context) {
		pipeline, replicas := one.Pipeline(), connectGoRedis(h, 2, true)
		for _, key := range h.keys("pipeline") {
			pipeline.HSet(ctx, key, "name", key)
			pipeline.Expire(ctx, key, time.Hour)
		}
		must(pipeline.Exec(ctx))
		for _, key := range h.keys("pipeline") {
			equal(must(replicas.HGetAll(ctx, key).Result()), map[string]string{"name": key})
		}
	})
	h.check("exec_fails_only_after_a_watched_write", func(ctx context.Context) {
		key := h.key("watched")
		for _, wanted := range []error{redis.TxFailedErr, nil} {
			equal(one.Watch(ctx, func(tx *redis.Tx) error {
				if wanted != nil {
					must(other.Set(ctx, key, 10, 0).Result())
				}
				_, err := tx.TxPipelined(ctx, func(queue redis.Pipeliner) error { return queue.Incr(ctx, key).Err() })
				return err
			}, key), wanted)
		}
		equal(must(other.Get(ctx, key).Int()), 11)
	})
	h.check("scripts_and_functions_load_on_every_primary", func(ctx context.Context) {
		code := "#!lua name=counting\n" +
			"redis.register_function('count', function(keys) return redis.call('incr', keys[1]) end)"
		digest := must(one.ScriptLoad(ctx, "return redis.call('incr', KEYS[1])").Result())
		onEachPrimary(ctx, one, func(ctx context.Context, node *redis.Client) error {
			return node.FunctionLoad(ctx, code).Err()
		})
		for _, key := range h.keys("script") {
			equal(must(other.EvalSha(ctx, digest, []string{key}).Int()), 1)
			equal(must(other.FCall(ctx, "count", []string{key}).Int()), 2)
		}
		onEachPrimary(ctx, one, func(ctx context.Context, node *redis.Client) error {
			return node.FunctionDelete(ctx, "counting").Err()
		})
		equal(len(must(other.FunctionList(ctx, redis.FunctionListQuery{}).Result())), 0)
	})
	h.check("subscribers_and_blocked_clients_are_served", func(ctx context.Context) {
		key := h.key("waiting")
		subscriber := other.Subscribe(ctx, key)
		must(subscriber.Receive(ctx))
		must(one.Publish(ctx, key, "news").Result())
		equal(must(subscriber.ReceiveMessage(ctx)).Payload, "news")
		go one.RPush(ctx, key, "job")
		equal(must(other.BLPop(ctx, timeout, key).Result()), []string{key, "job"})
	})
	h.check("a_group_reads_and_acknowledges", func(ctx context.Context) {
		key := h.key("stream")
		must(one.XGroupCreateMkStream(ctx, key, "group", "0").Result())
		id := must(one.XAdd(ctx, &redis.XAddArgs{Stream: key, Values: []string{"a", "1"}}).Result())
		read := redis.XReadGroupArgs{Group: "group", Consumer: "reader", Streams: []string{key, ">"}}
		equal(must(other.XReadGroup(ctx, &read).Result())[0].Messages[0].ID, id)
		equal(must(one.XInfoGroups(ctx, key).Result())[0].Pending, 1)
		equal(must(one.XAck(ctx, key, "group", id).Result()), 1)
	})
}
