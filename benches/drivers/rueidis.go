// Goroutines share one rueidis client, and alternate SETs and cached GETs of random keys, for libraries.py.
//
// The argument is the number of operations. The program is built in the module of compat/go.
package main

import (
	"context"
	"fmt"
	"io"
	"log"
	"math/rand/v2"
	"os"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redis/rueidis"
)

const (
	goroutines  = 48
	keys        = 1000
	reportEvery = 100
)

var value = strings.Repeat("v", 64)

func request(client rueidis.Client, isWrite bool) error {
	ctx, key := context.Background(), "key:"+strconv.Itoa(rand.IntN(keys))
	if isWrite {
		return client.Do(ctx, client.B().Set().Key(key).Value(value).Build()).Error()
	}
	return client.DoCache(ctx, client.B().Get().Key(key).Cache(), time.Minute).Error()
}

func must[T any](result T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return result
}

func main() {
	operations := must(strconv.Atoi(os.Args[1]))
	client := must(rueidis.NewClient(rueidis.MustParseURL(os.Getenv("REDIS_URL"))))
	fmt.Println("@ready")
	must(io.ReadAll(os.Stdin))
	var done atomic.Int64
	var group sync.WaitGroup
	for first := range goroutines {
		group.Go(func() {
			for number := first; number < operations; number += goroutines {
				if err := request(client, number/goroutines%2 == 0); err != nil && !rueidis.IsRedisNil(err) {
					fmt.Println("@error", err)
				} else if done.Add(1)%reportEvery == 0 {
					fmt.Println("@done", reportEvery)
				}
			}
		})
	}
	group.Wait()
	fmt.Println("@done", done.Load()%reportEvery)
}
