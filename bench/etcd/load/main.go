// A load for etcd, examples/kv and bench/openraft. Only the protocol differs.
//
// It writes every key, warms up, and prints `begins` and `ends` around the measurement. It then
// reads every key back from every node, and prints a line of JSON. Any failed request or wrong
// value is fatal.
package main

import (
	"bytes"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"runtime/debug"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"
)

var (
	system     = flag.String("system", "", "etcd, or kv for the Redis protocol")
	endpoints  = flag.String("endpoints", "", "HOST:PORT of every node, separated by commas")
	reads      = flag.Bool("reads", false, "measure linearizable reads instead of writes")
	pings      = flag.Bool("pings", false, "measure PING, which involves no Raft, instead of writes; only for kv")
	spread     = flag.Bool("spread", false, "spread the clients over all nodes instead of using the leader")
	follower   = flag.Bool("follower", false, "use a follower instead of the leader")
	observer   = flag.Bool("observer", false, "use the last node, which is an observer")
	writers    = flag.Int("writers", 0, "further clients that write on the leader, and are not measured")
	rate       = flag.Float64("rate", 0, "requests per second at random times; 0 keeps every client busy")
	roundTrip  = flag.Duration("round-trip", 0, "the round trip between the nodes; staggers the clients and gives them fewer keys")
	shared     = flag.Int("shared", 0, "gRPC connections that a node's clients share; 0 gives each its own")
	clients    = flag.Int("clients", 64, "clients, each with one request in flight")
	valueBytes = flag.Int("value-bytes", 256, "the size of each value, at least 32")
	warmUp     = flag.Duration("warmup", time.Second, "the time before the measurement")
	window     = flag.Duration("window", 3*time.Second, "the duration of the measurement")
)

// Few keys, so that replication is measured rather than an index.
const maxKeysPerClient = 16

var keysPerClient = maxKeysPerClient

// A store is a connection to one node.
type store interface {
	put(key, value []byte) error
	// The result is valid until the next call.
	get(key []byte) ([]byte, error)
	isLeader() (bool, error)
}

// A client owns its keys, so it knows the value that each read must return.
type client struct {
	store        store
	keys, values [maxKeysPerClient][]byte
	writes       int64
	isWriter     bool
	latencies    []time.Duration
}

func main() {
	flag.Parse()
	// The client shares the cores with the nodes, so it trades memory for fewer collections.
	debug.SetGCPercent(1000)
	if err := run(); err != nil {
		fmt.Fprintln(os.Stderr, "load:", err)
		os.Exit(1)
	}
}

func run() error {
	dial := map[string]func(string) (store, error){"etcd": dialEtcd, "kv": dialKv}[*system]
	if dial == nil || *valueBytes < 32 || (*shared > 0 && *system != "etcd") || (*pings && *system != "kv") {
		return errors.New("invalid flags; see --help")
	}
	nodes := strings.Split(*endpoints, ",")
	probes, leader, err := waitForLeader(dial, nodes)
	if err != nil {
		return err
	}
	if *roundTrip > 0 {
		// Each key costs several round trips before and after the measurement.
		keysPerClient = 2
	}
	allNodes := nodes
	if !*spread {
		nodes = nodes[leader : leader+1]
	}
	all := make([]*client, *clients+*writers)
	for id := range all {
		c := &client{isWriter: id >= *clients}
		if pool := *shared * len(nodes); pool > 0 && id >= pool {
			c.store = all[id%pool].store
		} else if c.store, err = dial(nodes[id%len(nodes)]); err != nil {
			return err
		}
		for slot := range keysPerClient {
			c.keys[slot] = fmt.Appendf(nil, "client-%d-key-%d", id, slot)
			c.values[slot] = bytes.Repeat([]byte("."), *valueBytes)
			copy(c.values[slot][20:], strconv.Itoa(id))
		}
		all[id] = c
	}
	if err := each(all, func(c *client) error { return everySlot(c.write) }); err != nil {
		return err
	}

	if *follower || *observer {
		node := allNodes[(leader+1)%2]
		if *observer {
			node = allNodes[len(allNodes)-1]
		}
		// The keys were written on the leader, because openraft's followers do not forward writes.
		for _, c := range all[:*clients] {
			if c.store, err = dial(node); err != nil {
				return err
			}
		}
	}

	begin := time.Now().Add(*warmUp)
	end := begin.Add(*window)
	done := make(chan error, 1)
	var arrivals <-chan time.Time
	if *rate > 0 {
		arrivals = randomArrivals(end)
	}
	go func() { done <- each(all, func(c *client) error { return c.measure(begin, end, arrivals) }) }()
	time.Sleep(time.Until(begin))
	fmt.Println("begins")
	syncsBefore, errBefore := countSyncs(probes)
	time.Sleep(time.Until(end))
	fmt.Println("ends")
	syncsAfter, errAfter := countSyncs(probes)
	if err := errors.Join(<-done, errBefore, errAfter); err != nil {
		return err
	}

	if leads, err := probes[leader].isLeader(); err != nil || !leads {
		return errors.Join(errors.New("the leader changed"), err)
	}
	var latencies []time.Duration
	for _, c := range all[:*clients] {
		latencies = append(latencies, c.latencies...)
	}
	for _, node := range allNodes {
		if err := readBack(all, dial, node); err != nil {
			return err
		}
	}
	if len(latencies) == 0 {
		return errors.New("no request completed within the window")
	}
	slices.Sort(latencies)
	report := map[string]int64{
		"operations": int64(len(latencies)),
		"min_us":     latencies[0].Microseconds(),
		"p50_us":     latencies[len(latencies)/2].Microseconds(),
		"p99_us":     latencies[len(latencies)*99/100].Microseconds(),
	}
	if syncsBefore != nil && syncsAfter != nil {
		report["syncs"] = *syncsAfter - *syncsBefore
	}
	return json.NewEncoder(os.Stdout).Encode(report)
}

// readBack checks every key on one node, over several connections to save round trips.
func readBack(all []*client, dial func(string) (store, error), node string) (err error) {
	// kv accepts 512 connections, and those of the measurement are still open.
	stores := make([]store, max(1, min(len(all), 32, 500-len(all))))
	for i := range stores {
		if stores[i], err = dial(node); err != nil {
			return err
		}
	}
	for group := range slices.Chunk(all, len(stores)) {
		for i, c := range group {
			c.store = stores[i]
		}
		if err := each(group, func(c *client) error { return everySlot(c.read) }); err != nil {
			return err
		}
	}
	return nil
}

// randomArrivals is a Poisson process, with the same intervals for every system.
func randomArrivals(end time.Time) <-chan time.Time {
	arrivals, random := make(chan time.Time, 1<<16), rand.New(rand.NewPCG(1, 1))
	go func() {
		defer close(arrivals)
		for due := time.Now(); due.Before(end); {
			time.Sleep(time.Until(due))
			// A late timer is not the store's latency, but a wait for an idle client is.
			arrivals <- time.Now()
			due = due.Add(time.Duration(random.ExpFloat64() / *rate * float64(time.Second)))
		}
	}()
	return arrivals
}

// waitForLeader returns a connection to each node, and the index of the leader.
func waitForLeader(dial func(string) (store, error), nodes []string) ([]store, int, error) {
	probes := make([]store, len(nodes))
	var err error
	for deadline := time.Now().Add(time.Minute); time.Now().Before(deadline); {
		for i, node := range nodes {
			if probes[i] == nil {
				probes[i], err = dial(node)
			}
		}
		for i := 0; i < len(probes) && !slices.Contains(probes, nil); i++ {
			var leads bool
			if leads, err = probes[i].isLeader(); leads {
				return probes, i, nil
			}
		}
		time.Sleep(20 * time.Millisecond)
	}
	return nil, 0, errors.Join(fmt.Errorf("no leader among %v", nodes), err)
}

// measure keeps one request in flight, and records those that complete within the window.
// With arrivals, each request waits for one, and is timed from it.
func (c *client) measure(begin, end time.Time, arrivals <-chan time.Time) error {
	request := c.write
	if c.isWriter {
		arrivals = nil
	} else if *reads {
		request = c.read
	} else if *pings {
		request = func(int) error { return c.store.(*kvStore).ping() }
	}
	if *roundTrip > 0 {
		// Clients that start together would stay in one batch.
		time.Sleep(rand.N(2 * *roundTrip))
	}
	for slot, start := 0, time.Now(); start.Before(end); slot++ {
		if arrivals != nil {
			var open bool
			if start, open = <-arrivals; !open {
				break
			}
		}
		if err := request(slot % keysPerClient); err != nil {
			return err
		}
		now := time.Now()
		if now.After(begin) && now.Before(end) {
			c.latencies = append(c.latencies, now.Sub(start))
		}
		start = now
	}
	return nil
}

// write stores a value that the key never had: it starts with the client's count of writes.
func (c *client) write(slot int) error {
	c.writes++
	strconv.AppendInt(c.values[slot][:0], c.writes, 10)
	return c.store.put(c.keys[slot], c.values[slot])
}

func (c *client) read(slot int) error {
	value, err := c.store.get(c.keys[slot])
	if err == nil && !bytes.Equal(value, c.values[slot]) {
		return fmt.Errorf("%s is %.32q instead of %.32q", c.keys[slot], value, c.values[slot])
	}
	return err
}

func everySlot(request func(slot int) error) error {
	for slot := range keysPerClient {
		if err := request(slot); err != nil {
			return err
		}
	}
	return nil
}

// each runs the clients concurrently.
func each(all []*client, work func(*client) error) error {
	errs := make([]error, len(all))
	var group sync.WaitGroup
	for id, c := range all {
		group.Go(func() { errs[id] = work(c) })
	}
	group.Wait()
	return errors.Join(errs...)
}
