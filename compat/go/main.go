// Runs the cases of one Go library in one mode, and reports them as suites/harness.py does.
//
// Arguments: a library, `driver` or `changes`; a mode (single, sentinel or cluster), and the ports of the nodes.
// With the one argument `porcupine`, it checks a history instead.
package main

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"reflect"
	"runtime/debug"
	"time"
)

const (
	master  = "mymaster"
	timeout = time.Minute
)

type harness struct {
	library, mode string
	addresses     []string
}

func main() {
	if os.Args[1] == "porcupine" {
		checkHistory()
		return
	}
	h := harness{library: os.Args[1], mode: os.Args[2]}
	for _, port := range os.Args[3:] {
		h.addresses = append(h.addresses, "127.0.0.1:"+port)
	}
	switch h.library {
	case "driver":
		drive(h)
	case "changes":
		followChanges(h)
	case "go_redis":
		checkGoRedis(h)
	case "rueidis":
		checkRueidis(h)
	default:
		panic("unknown library " + h.library)
	}
}

// address lets clients take the nodes in turn.
func (h harness) address(client int) string {
	return h.addresses[client%len(h.addresses)]
}

func (h harness) key(name string) string {
	return h.library + ":" + h.mode + ":" + name
}

// keys returns sorted keys, enough for every node to be the seat of some.
func (h harness) keys(name string) (keys []string) {
	for number := range 20 {
		keys = append(keys, fmt.Sprintf("%s:%02d", h.key(name), number))
	}
	return keys
}

// check runs a case, which fails by panicking.
func (h harness) check(name string, body func(context.Context)) {
	start := time.Now()
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	defer func() {
		outcome, detail := "passed", ""
		if failure := recover(); failure != nil {
			outcome, detail = "failed", fmt.Sprintf("%v\n%s", failure, debug.Stack())
		}
		fmt.Printf("@case %s\n", must(json.Marshal(map[string]any{
			"outcome": outcome,
			"name":    fmt.Sprintf("%s[%s,%s]", name, h.library, h.mode),
			"detail":  detail,
			"seconds": time.Since(start).Seconds(),
		})))
	}()
	body(ctx)
}

func must[T any](value T, err error) T {
	equal(err, nil)
	return value
}

func equal[T any](got, wanted T) {
	if !reflect.DeepEqual(got, wanted) {
		panic(fmt.Sprintf("got %v, wanted %v", got, wanted))
	}
}

func waitUntil(ctx context.Context, condition func() bool) {
	for !condition() {
		equal(ctx.Err(), nil)
		time.Sleep(20 * time.Millisecond)
	}
}
