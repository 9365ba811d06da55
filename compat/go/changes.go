package main

import (
	"bufio"
	"context"
	"fmt"
	"os"
	"strings"
	"sync"
	"time"

	"github.com/redis/go-redis/v9"
)

// follower runs the requests of suites/cluster_changes.py through go-redis.
type follower struct {
	client *redis.ClusterClient
	lock   sync.Mutex
	heard  []string
}

func followChanges(h harness) {
	f := follower{client: redis.NewClusterClient(&redis.ClusterOptions{Addrs: h.addresses})}
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		if reply, err := f.run(context.Background(), strings.Fields(lines.Text())); err == nil {
			fmt.Printf("+%v\n", reply)
		} else {
			fmt.Printf("-%q\n", err)
		}
	}
}

func (f *follower) run(ctx context.Context, words []string) (any, error) {
	switch words[0] {
	case "SCAN":
		return f.scan(ctx, must(time.ParseDuration(words[1]+"ms")))
	case "KEYS":
		count := 0
		err := f.client.ForEachMaster(ctx, func(ctx context.Context, node *redis.Client) error {
			keys, err := node.Keys(ctx, "*").Result()
			f.locked(func() { count += len(keys) })
			return err
		})
		return count, err
	case "DBSIZE":
		return f.client.DBSize(ctx).Result()
	case "SSUBSCRIBE":
		messages := f.client.SSubscribe(ctx, words[1]).Channel()
		go func() {
			for message := range messages {
				f.locked(func() { f.heard = append(f.heard, message.Payload) })
			}
		}()
		return "OK", nil
	case "HEARD":
		var heard []string
		f.locked(func() { heard, f.heard = f.heard, nil })
		return strings.Join(heard, ","), nil
	case "SPUBLISH":
		return f.client.SPublish(ctx, words[1], words[2]).Result()
	case "SET":
		return f.client.Set(ctx, words[1], words[2], 0).Result()
	default:
		return f.client.Get(ctx, words[1]).Result()
	}
}

func (f *follower) scan(ctx context.Context, pause time.Duration) (int, error) {
	seen := map[string]bool{}
	err := f.client.ForEachMaster(ctx, func(ctx context.Context, node *redis.Client) error {
		keys := node.Scan(ctx, 0, "", 20).Iterator()
		for keys.Next(ctx) {
			// The nodes are scanned side by side.
			f.locked(func() {
				seen[keys.Val()] = true
				time.Sleep(pause)
			})
		}
		return keys.Err()
	})
	return len(seen), err
}

func (f *follower) locked(body func()) {
	f.lock.Lock()
	defer f.lock.Unlock()
	body()
}
