// Runs etcd as one of the servers that `cargo xtask bench` compares, and generates its load.
package main

import (
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"log"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/server/v3/etcdmain"
)

func main() {
	if len(os.Args) > 1 && os.Args[1] == "load" {
		if err := load(os.Args[2:]); err != nil {
			log.Fatal(err)
		}
		return
	}
	etcdmain.Main(os.Args)
}

// The same options as those of `roo bench`.
func load(arguments []string) error {
	flags := flag.NewFlagSet("load", flag.ExitOnError)
	servers := flags.String("s", "", "addresses, separated by commas")
	pids := flags.String("server-pid", "", "process IDs of the servers")
	connections := flags.Int("c", 50, "connections")
	depth := flags.Int("d", 1, "requests in progress per connection")
	seconds := flags.Float64("t", 5, "duration")
	warmUp := flags.Float64("warm-up", 1, "duration before the measurement")
	keys := flags.Int("keys", 1000, "number of keys")
	size := flags.Int("value-size", 1024, "bytes per value")
	rate := flags.Float64("rate", 0, "requests per second; latency counts from when each was due")
	poisson := flags.Bool("poisson", false, "send at random times")
	if err := flags.Parse(arguments); err != nil {
		return err
	}
	// More options may follow the workload.
	read := flags.Arg(0) == "read"
	if !read && flags.Arg(0) != "write" {
		return fmt.Errorf("the workload must be read or write, not %q", flags.Arg(0))
	}
	if err := flags.Parse(flags.Args()[1:]); err != nil {
		return err
	}
	endpoints := strings.Split(*servers, ",")
	clients := make([]*clientv3.Client, *connections)
	for i := range clients {
		endpoint := endpoints[i%len(endpoints) : i%len(endpoints)+1]
		client, err := clientv3.New(clientv3.Config{Endpoints: endpoint, DialTimeout: 5 * time.Second})
		if err != nil {
			return err
		}
		defer client.Close()
		clients[i] = client
	}
	value := strings.Repeat("v", *size)
	names := make([]string, *keys)
	for i := range names {
		names[i] = fmt.Sprintf("/bench/%08d", i)
		if _, err := clients[0].Put(context.Background(), names[i], value); err != nil {
			return err
		}
	}
	request := func(client *clientv3.Client, name string) (err error) {
		if read {
			_, err = client.Get(context.Background(), name)
		} else {
			_, err = client.Put(context.Background(), name, value)
		}
		return err
	}
	begin := time.Now().Add(time.Duration(*warmUp * float64(time.Second)))
	end := begin.Add(time.Duration(*seconds * float64(time.Second)))
	times := make([][]time.Duration, *connections**depth)
	failures := make([]error, len(times))
	next := schedule(*rate, *poisson, end)
	var workers sync.WaitGroup
	for i := range times {
		workers.Go(func() {
			for turn := i; ; turn += 7 {
				due := next()
				if time.Now().After(end) {
					return
				}
				if err := request(clients[i%len(clients)], names[turn%len(names)]); err != nil {
					failures[i] = err
					return
				}
				if now := time.Now(); now.After(begin) && now.Before(end) {
					times[i] = append(times[i], now.Sub(due))
				}
			}
		})
	}
	time.Sleep(time.Until(begin))
	before, err := cpuSeconds(*pids)
	if err != nil {
		return err
	}
	time.Sleep(time.Until(end))
	after, err := cpuSeconds(*pids)
	if err != nil {
		return err
	}
	workers.Wait()
	for _, err := range failures {
		if err != nil {
			return err
		}
	}
	all := slices.Concat(times...)
	if len(all) == 0 {
		return fmt.Errorf("no request was answered")
	}
	slices.Sort(all)
	count := float64(len(all))
	microseconds := func(part float64) float64 {
		return float64(all[int(part*(count-1))].Nanoseconds()) / 1000
	}
	return json.NewEncoder(os.Stdout).Encode(map[string]any{
		"per_second": count / *seconds,
		"latency": map[string]float64{
			"p50_us": microseconds(0.5), "p99_us": microseconds(0.99),
			"p99_9_us": microseconds(0.999), "max_us": microseconds(1),
		},
		"server": map[string]float64{"requests_per_cpu_second": count / max(after-before, 0.01)},
	})
}

// Returns a function that waits until the next request is due, and returns that time. Without a
// rate, and after the end, it doesn't wait.
func schedule(rate float64, poisson bool, end time.Time) func() time.Time {
	if rate == 0 {
		return time.Now
	}
	times := make(chan time.Time, 1024)
	go func() {
		defer close(times)
		for due := time.Now(); time.Now().Before(end); {
			gap := 1.0
			if poisson {
				gap = rand.ExpFloat64()
			}
			due = due.Add(time.Duration(gap / rate * float64(time.Second)))
			// Go's own timers may be a millisecond late, which would count as etcd's latency.
			for wait := time.Until(due); wait > 0; wait = time.Until(due) {
				span := syscall.NsecToTimespec(wait.Nanoseconds())
				_ = syscall.Nanosleep(&span, nil)
			}
			times <- due
		}
	}()
	return func() time.Time { return <-times }
}

// The CPU time of some processes.
func cpuSeconds(pids string) (float64, error) {
	const ticksPerSecond = 100
	sum := 0.0
	for pid := range strings.SplitSeq(pids, ",") {
		stat, err := os.ReadFile("/proc/" + pid + "/stat")
		if err != nil {
			return 0, err
		}
		// The second field is the name, which may contain spaces.
		fields := strings.Fields(string(stat[strings.LastIndexByte(string(stat), ')')+1:]))
		for _, field := range fields[11:13] {
			ticks, err := strconv.ParseFloat(field, 64)
			if err != nil {
				return 0, err
			}
			sum += ticks / ticksPerSecond
		}
	}
	return sum, nil
}
