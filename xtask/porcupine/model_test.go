package main

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

func line(start, end int, command string, expected, value int, result string) string {
	const format = `{"start":%d,"end":%d,"command":%q,"expected":%d,"value":%d,"result":%s}`
	return fmt.Sprintf(format, start, end, command, expected, value, result)
}

func check(t *testing.T, timeout time.Duration, lines []string) verdict {
	dir := t.TempDir()
	text := []byte(strings.Join(lines, "\n"))
	if err := os.WriteFile(filepath.Join(dir, "key.jsonl"), text, 0o600); err != nil {
		t.Fatal(err)
	}
	result, err := checkAll(dir, timeout)
	if err != nil {
		t.Fatal(err)
	}
	return result
}

func TestModel(t *testing.T) {
	set, open := line(0, 1, "SET", 0, 5, "1"), line(0, 1, "SET", 0, 5, "null")
	get := func(at int, result string) string { return line(at, at+1, "GET", 0, 0, result) }
	for _, c := range []struct {
		name  string
		legal bool
		lines []string
	}{
		{"fresh read", true, []string{set, get(2, "5")}},
		{"stale read", false, []string{set, get(2, "0")}},
		{"open write takes effect late", true, []string{open, get(2, "0"), get(4, "5")}},
		{"open write never takes effect", true, []string{open, get(2, "0")}},
		{"open write is undone", false, []string{open, get(2, "5"), get(4, "0")}},
		{"increment applies twice", false, []string{line(0, 1, "INCR", 0, 0, "null"), get(2, "2")}},
		{"delete", true, []string{set, line(2, 3, "DEL", 0, 0, "1"), get(4, "0")}},
		{"one swap wins", true, []string{set, line(2, 3, "CAS", 5, 6, "0"), line(2, 3, "CAS", 5, 7, "1")}},
		{"two swaps win", false, []string{set, line(2, 3, "CAS", 5, 6, "1"), line(2, 3, "CAS", 5, 7, "1")}},
	} {
		result := check(t, time.Minute, c.lines)
		if legal := len(result.Illegal) == 0; legal != c.legal || len(result.TimedOut) > 0 {
			t.Errorf("%s: %+v", c.name, result)
		}
	}
}

func TestTimeoutIsReported(t *testing.T) {
	lines := []string{line(2, 3, "GET", 0, 0, "-1")}
	for value := range 64 {
		lines = append(lines, line(0, 1, "SET", 0, value+1, "null"))
	}
	if result := check(t, 10*time.Millisecond, lines); len(result.TimedOut) != 1 {
		t.Errorf("%+v", result)
	}
}
