// Runs the Go helper for tests/system/compat/helpers/driver.rs, which describes the arguments and the lines.
package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"dynamo/siblings"
	"github.com/redis/go-redis/v9"
)

func union(lists [][]string) []string {
	return slices.Compact(slices.Sorted(slices.Values(slices.Concat(lists...))))
}

func run(ctx context.Context, client redis.UniversalClient, words []string) (items []string, err error) {
	wishes := siblings.New(client, union)
	if wishes.RetryFor, err = time.ParseDuration(words[0] + "ms"); err != nil {
		return nil, err
	}
	if wishes.TTL, err = time.ParseDuration(words[1] + "ms"); err != nil {
		return nil, err
	}
	switch verb, key := words[2], words[3]; verb {
	case "delete":
		err = wishes.Delete(ctx, key)
	case "get":
		items, err = wishes.Get(ctx, key)
	default:
		item := words[4]
		items, err = wishes.Update(ctx, key, func(old []string) ([]string, error) { return append(old, item), nil })
	}
	return items, err
}

func main() {
	mode, address := os.Args[1], "127.0.0.1:"+os.Args[2]
	options := redis.UniversalOptions{Addrs: []string{address}, IsClusterMode: mode == "cluster"}
	options.ReadTimeout = time.Minute
	if mode == "resp2" {
		options.Protocol = 2
	}
	client := redis.NewUniversalClient(&options)
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		switch items, err := run(context.Background(), client, strings.Fields(lines.Text())); {
		case err == nil:
			fmt.Println("ok", strings.Join(items, " "))
		case errors.Is(err, redis.Nil):
			fmt.Println("missing")
		case errors.Is(err, siblings.ErrWrongType):
			fmt.Println("wrongtype")
		case errors.Is(err, siblings.ErrOutcomeUnknown):
			fmt.Println("unknown")
		default:
			fmt.Printf("error %q\n", err)
		}
	}
}
