// Checks histories for linearizability with Porcupine. suites/objects.py records them.

package main

import (
	"encoding/json"
	"fmt"
	"maps"
	"math"
	"os"
	"slices"
	"strconv"
	"strings"

	"github.com/anishathalye/porcupine"
)

// An operation is one command, or the commands of one transaction.
type operation struct {
	Client   int
	Commands [][]string
	// Nil if the outcome is unknown. A nil reply is "", and the elements of an array are joined by spaces.
	Replies []string
	Began   int64
	// Nil if the operation can take effect at any later time.
	Ended *int64
}

// A store maps each key to its value. The elements of a collection are joined by spaces. A missing key reads as "".
type store map[string]string

// run is the specification: it applies a command as one Redis server would, and returns the reply.
func (s store) run(command []string) string {
	name, key, last := command[0], command[1], command[len(command)-1]
	before, elements := s[key], strings.Fields(s[key])
	switch name {
	case "GET", "HGET", "LRANGE", "ZRANGE":
		return before
	case "SET":
		if last == "NX" && before != "" {
			return ""
		}
		s[key] = command[2]
		return "OK"
	case "GETDEL":
		delete(s, key)
		return before
	case "INCRBY", "HINCRBY":
		s[key] = strconv.Itoa(must(strconv.Atoi("0"+before)) + must(strconv.Atoi(last)))
		return s[key]
	case "RPUSH":
		s[key] = strings.Join(append(elements, last), " ")
		return strconv.Itoa(len(elements) + 1)
	case "LPOP":
		first, rest, _ := strings.Cut(before, " ")
		s[key] = rest
		return first
	case "ZADD", "ZREM": // All scores are equal.
		at, isMember := slices.BinarySearch(elements, last)
		if isMember == (name == "ZADD") {
			return "0"
		}
		if isMember {
			s[key] = strings.Join(slices.Delete(elements, at, at+1), " ")
		} else {
			s[key] = strings.Join(slices.Insert(elements, at, last), " ")
		}
		return "1"
	}
	panic("the model has no command " + name)
}

// successors returns the states that can follow the operation: none if its replies are impossible.
func (s store) successors(one operation) []any {
	after := maps.Clone(s)
	for number, command := range one.Commands {
		if reply := after.run(command); one.Replies != nil && reply != one.Replies[number] {
			return nil
		}
	}
	if one.Replies == nil {
		return []any{s, after}
	}
	return []any{after}
}

// judge limits the search by steps, so that the verdict does not depend on the speed of the machine.
// If the history is illegal and `page` is not empty, it draws the history there.
func judge(history []operation, steps int, page string) porcupine.CheckResult {
	specification := porcupine.NondeterministicModel{
		Init: func() []any { return []any{store{}} },
		Step: func(state, input, _ any) []any {
			if steps--; steps < 0 {
				return nil
			}
			return state.(store).successors(input.(operation))
		},
		Equal: func(a, b any) bool { return maps.Equal(a.(store), b.(store)) },
		DescribeOperation: func(input, _ any) string {
			return fmt.Sprintf("%v: %q", input.(operation).Commands, input.(operation).Replies)
		},
	}
	var operations []porcupine.Operation
	for _, one := range history {
		entry := porcupine.Operation{ClientId: one.Client, Input: one, Call: one.Began, Return: math.MaxInt64}
		if one.Ended != nil {
			entry.Return = *one.Ended
		}
		operations = append(operations, entry)
	}
	model := specification.ToModel()
	verdict, info := porcupine.CheckOperationsVerbose(model, operations, 0)
	if steps < 0 {
		return porcupine.Unknown
	}
	if verdict == porcupine.Illegal && page != "" {
		steps = math.MaxInt
		equal(porcupine.VisualizePath(model, info, page), nil)
		longest := 0
		for _, order := range info.PartialLinearizations()[0] {
			longest = max(longest, len(order))
		}
		fmt.Fprintf(os.Stderr, "%s: no order explains more than %d operations. Around that point:\n", page, longest)
		for _, one := range history[max(0, longest-10):min(len(history), longest+4)] {
			fmt.Fprintf(os.Stderr, "%s\n", must(json.Marshal(one)))
		}
	}
	return verdict
}

// checkHistory reads a history from standard input, and prints Ok, Illegal or Unknown.
func checkHistory() {
	var request struct {
		History []operation
		Steps   int
		Page    string
	}
	equal(json.NewDecoder(os.Stdin).Decode(&request), nil)
	fmt.Print(judge(request.History, request.Steps, request.Page))
}
