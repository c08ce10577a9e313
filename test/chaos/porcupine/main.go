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

// Lists are their elements, concatenated.
type store = map[string]string

var model = porcupine.Model{
	Init: func() any { return store{} },
	Step: func(state, input, _ any) (bool, any) {
		called := input.(transaction)
		next := maps.Clone(state.(store))
		for at, step := range called.Steps {
			if called.Seen != nil && called.Seen[at] != next[step.Key] {
				return false, state
			}
			if step.Append != "" {
				next[step.Key] += step.Append
			}
		}
		return true, next
	},
	Equal: func(one, other any) bool { return maps.Equal(one.(store), other.(store)) },
}

func check(history []transaction) porcupine.CheckResult {
	operations := make([]porcupine.Operation, len(history))
	for at, called := range history {
		operations[at] = porcupine.Operation{Input: called, Call: called.Call, Return: called.Return}
		if called.Seen == nil {
			operations[at].Return = math.MaxInt64
		}
	}
	return porcupine.CheckOperationsTimeout(model, operations, searchTimeout)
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
