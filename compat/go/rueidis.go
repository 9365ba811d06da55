package main

import (
	"context"
	"time"

	"github.com/redis/rueidis"
	"github.com/redis/rueidis/rueidisaside"
	"github.com/redis/rueidis/rueidislock"
)

// rueidisOption names no mode but Sentinel: rueidis detects a cluster by itself.
func rueidisOption(h harness, number int) rueidis.ClientOption {
	if h.mode == "sentinel" {
		return rueidis.ClientOption{InitAddress: h.addresses, Sentinel: rueidis.SentinelOption{MasterSet: master}}
	}
	return rueidis.ClientOption{InitAddress: []string{h.address(number)}}
}

func checkRueidis(h harness) {
	one, other := must(rueidis.NewClient(rueidisOption(h, 0))), must(rueidis.NewClient(rueidisOption(h, 1)))
	set := func(ctx context.Context, key, value string) {
		equal(other.Do(ctx, other.B().Set().Key(key).Value(value).Build()).Error(), nil)
	}
	// An entry outlives the case, so only an invalidation removes it.
	cached := func(ctx context.Context, key string) rueidis.RedisResult {
		return one.DoCache(ctx, one.B().Get().Key(key).Cache(), time.Hour)
	}
	fill := func(ctx context.Context, key string) {
		set(ctx, key, "old")
		waitUntil(ctx, func() bool { return cached(ctx, key).IsCacheHit() })
		equal(must(cached(ctx, key).ToString()), "old")
	}
	h.check("the_cache_follows_writes_and_expiry", func(ctx context.Context) {
		for _, key := range h.keys("cached") {
			fill(ctx, key)
			set(ctx, key, "new")
			waitUntil(ctx, func() bool { return must(cached(ctx, key).ToString()) == "new" })
			equal(other.Do(ctx, other.B().Pexpire().Key(key).Milliseconds(10).Build()).Error(), nil)
			waitUntil(ctx, func() bool { return rueidis.IsRedisNil(cached(ctx, key).Error()) })
		}
	})
	h.check("cached_misses_of_many_keys_are_invalidated", func(ctx context.Context) {
		keys := h.keys("missing")
		for _, key := range keys {
			isMissing := func() bool {
				reply := must(rueidis.MGetCache(one, ctx, time.Hour, keys))[key]
				return reply.IsNil()
			}
			equal(isMissing(), true)
			set(ctx, key, "new")
			waitUntil(ctx, func() bool { return !isMissing() })
		}
	})
	h.check("a_flush_empties_the_cache", func(ctx context.Context) {
		fill(ctx, h.key("flushed"))
		for _, node := range other.Nodes() {
			equal(node.Do(ctx, node.B().Flushall().Build()).Error(), nil)
		}
		waitUntil(ctx, func() bool { return rueidis.IsRedisNil(cached(ctx, h.key("flushed")).Error()) })
	})
	// With Sentinel, rueidis accepts a replica only if its ROLE is `slave`.
	if h.mode == "cluster" {
		h.check("replicas_serve_reads", func(ctx context.Context) {
			option := rueidisOption(h, 2)
			option.SendToReplicas = func(command rueidis.Completed) bool { return command.IsReadOnly() }
			client := must(rueidis.NewClient(option))
			for _, key := range h.keys("replica") {
				set(ctx, key, key)
				equal(must(client.Do(ctx, client.B().Get().Key(key).Build()).ToString()), key)
			}
		})
	}
	checkRueidisRecipes(h)
}

// checkRueidisRecipes covers the packages that wait for invalidations.
func checkRueidisRecipes(h harness) {
	h.check("a_released_lock_goes_to_its_waiter", func(ctx context.Context) {
		one := must(rueidislock.NewLocker(rueidislock.LockerOption{ClientOption: rueidisOption(h, 0)}))
		other := must(rueidislock.NewLocker(rueidislock.LockerOption{ClientOption: rueidisOption(h, 1)}))
		held, release, err := one.WithContext(ctx, h.key("lock"))
		equal(err, nil)
		time.AfterFunc(200*time.Millisecond, release)
		_, release, err = other.WithContext(ctx, h.key("lock"))
		equal(err, nil)
		equal(held.Err(), context.Canceled)
		release()
	})
	h.check("cache_aside_loads_a_value_once", func(ctx context.Context) {
		loads := 0
		load := func(context.Context, string) (string, error) {
			loads++
			return "value", nil
		}
		for number := range 3 {
			client := must(rueidisaside.NewClient(rueidisaside.ClientOption{ClientOption: rueidisOption(h, number)}))
			equal(must(client.Get(ctx, time.Hour, h.key("aside"), load)), "value")
		}
		equal(loads, 1)
	})
}
