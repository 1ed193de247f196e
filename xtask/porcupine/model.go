package main

import (
	"fmt"

	"github.com/anishathalye/porcupine"
)

// The state is the key's value. Clients write only positive integers.
const absent int64 = 0

// An operation is one line of a history. Times are in nanoseconds.
type operation struct {
	Client   int    `json:"client"`
	Node     int    `json:"node"`
	Command  string `json:"command"`
	Expected int64  `json:"expected"`
	Value    int64  `json:"value"`
	Start    int64  `json:"start"`
	End      int64  `json:"end"`
	// Nil if the outcome is unknown.
	Result *int64 `json:"result"`
}

// Each command returns the next state and its result.
var commands = map[string]func(state int64, op operation) (int64, int64){
	"GET":  func(state int64, _ operation) (int64, int64) { return state, state },
	"SET":  func(_ int64, op operation) (int64, int64) { return op.Value, 1 },
	"INCR": func(state int64, _ operation) (int64, int64) { return state + 1, state + 1 },
	"DEL": func(state int64, _ operation) (int64, int64) {
		if state == absent {
			return absent, 0
		}
		return absent, 1
	},
	"CAS": func(state int64, op operation) (int64, int64) {
		if state == absent || state != op.Expected {
			return state, 0
		}
		return op.Value, 1
	},
}

var model = porcupine.Model{
	Init: func() any { return absent },
	Step: func(state, input, _ any) (bool, any) {
		op := input.(operation)
		next, result := commands[op.Command](state.(int64), op)
		return op.Result == nil || *op.Result == result, next
	},
	Hash: func(state any) uint64 { return uint64(state.(int64)) },
	DescribeOperation: func(input, _ any) string {
		op := input.(operation)
		text := fmt.Sprintf("node %d: %s", op.Node, op.Command)
		for _, argument := range []int64{op.Expected, op.Value} {
			if argument != 0 {
				text += fmt.Sprint(" ", argument)
			}
		}
		if op.Result == nil {
			return text + " -> unknown"
		}
		return fmt.Sprint(text, " -> ", *op.Result)
	},
}
