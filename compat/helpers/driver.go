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
	"dynamo/siblings/cart"
	"github.com/redis/go-redis/v9"
)

func union(lists [][]string) []string {
	return slices.Compact(slices.Sorted(slices.Values(slices.Concat(lists...))))
}

func runCart(ctx context.Context, client redis.UniversalClient, verb, key, item string) ([]string, error) {
	carts := siblings.New(client, cart.Merge)
	carts.Encode, carts.Decode = cart.Encode, cart.Decode
	var err error
	switch verb {
	case "cart-add":
		_, err = carts.Update(ctx, key, cart.Add(item))
	case "cart-remove":
		_, err = carts.Update(ctx, key, cart.Remove(item))
	case "cart-clear":
		_, err = carts.Update(ctx, key, cart.Clear())
	default:
		found, err := carts.Get(ctx, key)
		if errors.Is(err, redis.Nil) {
			err = nil
		}
		items := found.Items()
		return items, err
	}
	return nil, err
}

// storeZero stores the value that a change gets for a missing key.
func storeZero[T any](ctx context.Context, client redis.UniversalClient, key string) error {
	store := siblings.New(client, func(values []T) T { return values[0] })
	_, err := store.Update(ctx, key, func(old T) (T, error) { return old, nil })
	return err
}

func run(ctx context.Context, client redis.UniversalClient, words []string) (items []string, err error) {
	if strings.HasPrefix(words[2], "cart-") {
		return runCart(ctx, client, words[2], words[3], strings.ReplaceAll(words[4], "|", "\n"))
	}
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
	case "nil-map":
		err = storeZero[map[string]int](ctx, client, key)
	case "nil-slice":
		err = storeZero[[]string](ctx, client, key)
	case "get":
		items, err = wishes.Get(ctx, key)
	default:
		item := words[4]
		items, err = wishes.Update(ctx, key, func(old []string) ([]string, error) { return append(old, item), nil })
	}
	return items, err
}

func main() {
	mode, address := os.Args[2], "127.0.0.1:"+os.Args[3]
	options := redis.UniversalOptions{Addrs: []string{address}, IsClusterMode: mode == "cluster"}
	options.ReadTimeout = time.Minute
	if mode == "resp2" {
		options.Protocol = 2
	}
	client := redis.NewUniversalClient(&options)
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		switch items, err := run(context.Background(), client, strings.Split(lines.Text(), " ")); {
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
