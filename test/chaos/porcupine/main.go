// Checks histories of list-append transactions with Porcupine. The model is the whole store as one
// object, so a linearizable history is strictly serializable.
//
// Standard input has one JSON history per line. Each gets a line of output: "Ok", "Illegal", or
// "Unknown" if the search timed out.
package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"maps"
	"math"
	"os"
	"time"

	"github.com/anishathalye/porcupine"
)

const searchTimeout = time.Minute

// A step reads a list, and then appends to it unless Append is empty.
type step struct {
	Key    string
	Append string
}

// A transaction without Seen has an unknown outcome. It may take effect at any time after its call.
type transaction struct {
	Call   int64
	Return int64
	Steps  []step
	// The list that each step found.
	Seen []string
}

// A list's elements, concatenated, and how many steps have read it since the last append.
type list struct {
	elements string
	reads    int
}

type store = map[string]list

type version struct{ key, elements string }

// Lists only grow, so every read of a version precedes the append that replaces it. The model
// rejects an earlier append at once. Otherwise the search would first try every subset of the
// concurrent transactions, of which a fault leaves dozens.
func modelFor(history []transaction) porcupine.Model {
	reads := map[version]int{}
	for _, called := range history {
		for at, elements := range called.Seen {
			reads[version{called.Steps[at].Key, elements}]++
		}
	}
	return porcupine.Model{
		Init: func() any { return store{} },
		Step: func(state, input, _ any) (bool, any) {
			called := input.(transaction)
			next := maps.Clone(state.(store))
			for at, step := range called.Steps {
				current := next[step.Key]
				if called.Seen != nil {
					if called.Seen[at] != current.elements {
						return false, state
					}
					current.reads++
				}
				if step.Append != "" {
					if current.reads < reads[version{step.Key, current.elements}] {
						return false, state
					}
					current = list{elements: current.elements + step.Append}
				}
				next[step.Key] = current
			}
			return true, next
		},
		Equal: func(one, other any) bool { return maps.Equal(one.(store), other.(store)) },
	}
}

func check(history []transaction) porcupine.CheckResult {
	operations := make([]porcupine.Operation, len(history))
	for at, called := range history {
		operations[at] = porcupine.Operation{Input: called, Call: called.Call, Return: called.Return}
		if called.Seen == nil {
			operations[at].Return = math.MaxInt64
		}
	}
	return porcupine.CheckOperationsTimeout(modelFor(history), operations, searchTimeout)
}

func main() {
	input := json.NewDecoder(os.Stdin)
	for {
		var history []transaction
		if err := input.Decode(&history); errors.Is(err, io.EOF) {
			return
		} else if err != nil {
			log.Fatal(err)
		}
		fmt.Println(check(history))
	}
}
