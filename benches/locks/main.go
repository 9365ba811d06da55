// Takes and releases locks through go-redis or etcd's own client, for compare.py.
//
// Arguments: `redis` or `etcd`, a key prefix, the number of clients, the rounds of each client, and the ports.
// Each client has its own connection and its own lock. The clients take the nodes in turn.
package main

import (
	"context"
	"crypto/rand"
	"fmt"
	"log"
	"os"
	"strconv"
	"sync"
	"time"

	"github.com/redis/go-redis/v9"
	etcd "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
)

var (
	ctx     = context.Background()
	release = redis.NewScript(`return redis.call('GET', KEYS[1]) == ARGV[1] and redis.call('DEL', KEYS[1]) or 0`)
)

// redisRound returns a function that takes the lock with SET NX, and releases it if it still has its token.
func redisRound(address, key string) func() {
	client := redis.NewClient(&redis.Options{Addr: address, PoolSize: 1, MaxRetries: -1, ReadTimeout: time.Minute})
	return func() {
		token := rand.Text()
		isTaken := must(client.SetNX(ctx, key, token, time.Minute).Result())
		if !isTaken || must(release.Run(ctx, client, []string{key}, token).Int()) != 1 {
			log.Fatalf("%s has another holder", key)
		}
	}
}

// etcdRound uses one lease for all rounds, so a round is two writes here too.
func etcdRound(address, key string) func() {
	client := must(etcd.New(etcd.Config{Endpoints: []string{address}}))
	mutex := concurrency.NewMutex(must(concurrency.NewSession(client)), key)
	return func() {
		check(mutex.Lock(ctx))
		check(mutex.Unlock(ctx))
	}
}

func main() {
	connect := map[string]func(string, string) func(){"redis": redisRound, "etcd": etcdRound}[os.Args[1]]
	prefix, ports := os.Args[2], os.Args[5:]
	clients, rounds := must(strconv.Atoi(os.Args[3])), must(strconv.Atoi(os.Args[4]))
	var ready, finished sync.WaitGroup
	ready.Add(clients)
	start := make(chan struct{})
	for number := range clients {
		finished.Go(func() {
			round := connect("127.0.0.1:"+ports[number%len(ports)], fmt.Sprint(prefix, number))
			round()
			ready.Done()
			<-start
			for range rounds {
				round()
			}
		})
	}
	ready.Wait()
	fmt.Println("started")
	close(start)
	finished.Wait()
	fmt.Println("finished")
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}
