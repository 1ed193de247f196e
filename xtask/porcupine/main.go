// Checks the histories of `cargo xtask linearizability` with Porcupine.
//
// Each *.jsonl file of the given directory holds the operations on one key. Linearizability is
// compositional, so the files are checked one at a time. The verdict is one line of JSON.
package main

import (
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"math"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/anishathalye/porcupine"
)

type verdict struct {
	Histories  int      `json:"histories"`
	Operations int      `json:"operations"`
	Illegal    []string `json:"illegal"`
	TimedOut   []string `json:"timed_out"`
	SlowestMs  int64    `json:"slowest_ms"`
}

func main() {
	timeout := flag.Duration("timeout", time.Minute, "the time limit for one history")
	flag.Parse()
	result, err := checkAll(flag.Arg(0), *timeout)
	if err == nil {
		err = json.NewEncoder(os.Stdout).Encode(result)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "porcupine:", err)
		os.Exit(1)
	}
}

// checkAll stops at the first illegal history, and draws it in an HTML file of the same name.
func checkAll(dir string, timeout time.Duration) (verdict, error) {
	result := verdict{Illegal: []string{}, TimedOut: []string{}}
	entries, err := os.ReadDir(dir)
	if err != nil {
		return result, err
	}
	for _, entry := range entries {
		stem, isHistory := strings.CutSuffix(filepath.Join(dir, entry.Name()), ".jsonl")
		if !isHistory {
			continue
		}
		history, err := readFile(stem + ".jsonl")
		if err != nil {
			return result, fmt.Errorf("%s: %w", entry.Name(), err)
		}
		result.Histories++
		result.Operations += len(history)
		start := time.Now()
		outcome := porcupine.CheckOperationsTimeout(model, history, timeout)
		result.SlowestMs = max(result.SlowestMs, time.Since(start).Milliseconds())
		switch outcome {
		case porcupine.Ok:
		case porcupine.Illegal:
			result.Illegal = append(result.Illegal, stem+".html")
			_, info := porcupine.CheckOperationsVerbose(model, history, timeout)
			return result, porcupine.VisualizePath(model, info, stem+".html")
		default:
			result.TimedOut = append(result.TimedOut, stem+".jsonl")
		}
	}
	return result, nil
}

func readFile(path string) ([]porcupine.Operation, error) {
	file, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	return read(file)
}

func read(lines io.Reader) ([]porcupine.Operation, error) {
	decoder := json.NewDecoder(lines)
	decoder.DisallowUnknownFields()
	var history []porcupine.Operation
	for {
		var op operation
		if err := decoder.Decode(&op); errors.Is(err, io.EOF) {
			return history, nil
		} else if err != nil {
			return nil, err
		}
		if _, known := commands[op.Command]; !known {
			return nil, fmt.Errorf("unknown command %q", op.Command)
		}
		// An open operation may take effect at any later time, or after everything else.
		end := op.End
		if op.Result == nil {
			end = math.MaxInt64
		}
		history = append(history, porcupine.Operation{
			ClientId: op.Client, Input: op, Call: op.Start, Return: end,
		})
	}
}
