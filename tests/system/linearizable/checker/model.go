package main

import (
	"fmt"
	"math"

	"github.com/anishathalye/porcupine"
)

// operation is one line of a history. history.py explains the fields.
type operation struct {
	Client   int    `json:"client"`
	Node     string `json:"node"`
	Object   string `json:"object"`
	Kind     string `json:"kind"`
	Outcome  string `json:"outcome"`
	CallNs   int64  `json:"call_ns"`
	ReturnNs int64  `json:"return_ns"`
	Value    int64  `json:"value"`
	Expected int64  `json:"expected"`
	Revision int64  `json:"revision"`
}

// state is a key, a pair of keys that change together, or the latest reading of a series. The value 0 means that there is none.
type state struct {
	value int64
	// revision is 0 until an answer has told it. It exposes a put that was applied twice.
	revision int64
}

// outcomes lists what each kind of operation can end with.
var outcomes = map[string][]string{
	"get":      {"ok"},
	"latest":   {"ok"},
	"put":      {"ok", "refused", "unknown"},
	"write":    {"ok", "refused", "unknown"},
	"cas":      {"ok", "refused", "unknown", "mismatch"},
	"list":     {"ok"},
	"transact": {"ok", "refused", "unknown", "mismatch"},
	"delete":   {"ok", "refused", "unknown", "mismatch"},
}

func (op operation) isValid() bool {
	for _, outcome := range outcomes[op.Kind] {
		if outcome == op.Outcome {
			return op.CallNs <= op.ReturnNs
		}
	}
	return false
}

// step returns whether the operation can have had its outcome in this state, and the state after it.
func step(before state, op operation) (bool, state) {
	written := state{op.Value, op.Revision}
	switch op.Kind {
	case "get", "list", "latest":
		return op.Value == before.value && (before.revision == 0 || op.Revision == before.revision), written
	case "put":
		return true, written
	case "write":
		// A reading's time rises with its value, so a smaller one that arrives late is not the latest.
		if op.Value < before.value {
			return true, before
		}
		return true, written
	case "cas", "transact":
		if before.value != op.Expected {
			return op.Outcome != "ok", before
		}
		return op.Outcome != "mismatch", written
	case "delete":
		if before.value == 0 {
			return op.Outcome != "ok", before
		}
		return op.Outcome != "mismatch", state{}
	}
	panic("no model for " + op.Kind)
}

var model = porcupine.Model{
	Init: func() any { return state{} },
	Step: func(before, input, _ any) (bool, any) { return step(before.(state), input.(operation)) },
	DescribeOperation: func(input, _ any) string {
		op := input.(operation)
		if op.Kind == "cas" || op.Kind == "transact" {
			return fmt.Sprintf("%s %d to %d at %s: %s", op.Kind, op.Expected, op.Value, op.Node, op.Outcome)
		}
		return fmt.Sprintf("%s %d at %s: %s", op.Kind, op.Value, op.Node, op.Outcome)
	},
}

// intervals gives each operation the span of time in which it must take effect.
func intervals(history []operation) []porcupine.Operation {
	var spans []porcupine.Operation
	for _, op := range history {
		span := porcupine.Operation{ClientId: op.Client, Input: op, Call: op.CallNs, Return: op.ReturnNs}
		switch op.Outcome {
		case "refused":
			// It must never take effect. Without it, nothing explains a read of its value.
			continue
		case "unknown":
			// It may take effect long after the client gave up. A place after all others stands for "never".
			span.Return = math.MaxInt64
		}
		spans = append(spans, span)
	}
	return spans
}
