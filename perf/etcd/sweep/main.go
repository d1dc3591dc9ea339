// Sweep sends the same requests to one Reeve member and one etcd member through etcd's Go client, and prints the CPU time that each
// server spends per operation. perf/README.md describes its use.
package main

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"regexp"
	"slices"
	"syscall"
	"time"
)

// A benchmark is one row of the table.
type benchmark struct {
	name string
	// prepare runs before each operation, and is not measured.
	prepare func(*member) error
	// run performs one operation. It returns the size of the result, on which the servers must agree.
	run func(*member) (int, error)
	// once is for an operation that is slow or cannot be repeated.
	once bool
	// requests is the number of requests in one run, if the row is to show the time of one.
	requests int
}

// A row is the CPU time per operation of Reeve and of etcd.
type row struct {
	name string
	cpu  [2]time.Duration
}

type sweep struct {
	programs [2]programs
	filter   *regexp.Regexp
	duration time.Duration
	coverage coverage
	rows     []row
}

// settle is how long a server gets to finish an operation's background work, and the kernel to account for it.
const settle = 20 * time.Millisecond

func main() {
	reeve := flag.String("reeve", "", "path of reeve; reeveutl must be in the same directory")
	etcd := flag.String("etcd", "", "path of etcd 3.7; etcdutl must be in the same directory")
	pod := flag.String("pod", "", "file with a pod as Kubernetes stores it")
	cases := flag.String("cases", "", "run only the cases whose names match this regular expression")
	duration := flag.Duration("time", 600*time.Millisecond, "how long each server repeats each operation")
	quick := flag.Bool("quick", false, "smoke test with small stores and few repetitions")
	list := flag.Bool("list", false, "print the names of the cases and exit")
	flag.Parse()
	filter, err := regexp.Compile(*cases)
	exitOn(err)
	template, err := os.ReadFile(*pod)
	exitOn(err)
	if *quick {
		*duration = 0
	}
	s := &sweep{filter: filter, duration: *duration}
	s.programs = [2]programs{{*reeve, sibling(*reeve, "reeveutl")}, {*etcd, sibling(*etcd, "etcdutl")}}
	stores := allStores(template, *quick)
	if *list {
		for _, store := range stores {
			for _, benchmark := range s.selected(store) {
				fmt.Println(benchmark.name)
			}
		}
		return
	}
	if *reeve == "" || *etcd == "" || flag.NArg() > 0 {
		exitOn(errors.New("usage: perf/sweep --reeve PATH --etcd PATH [--cases REGEXP] [--time DURATION] [--quick] [--list]"))
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	exitOn(s.run(ctx, stores))
}

func exitOn(err error) {
	if err != nil {
		fmt.Fprintln(os.Stderr, "sweep:", err)
		os.Exit(1)
	}
}

func sibling(path, name string) string {
	return filepath.Join(filepath.Dir(path), name)
}

func (s *sweep) selected(store *store) []benchmark {
	var selected []benchmark
	for _, benchmark := range store.benchmarks(store) {
		benchmark.name = store.name + "/" + benchmark.name
		if s.filter.MatchString(benchmark.name) {
			selected = append(selected, benchmark)
		}
	}
	return selected
}

func (s *sweep) run(ctx context.Context, stores []*store) error {
	const heading = "| Case | Reeve, µs | etcd, µs | Reeve / etcd |\n| --- | ---: | ---: | ---: |"
	fmt.Println(heading)
	var failures error
	for _, store := range stores {
		failures = errors.Join(failures, s.runStore(ctx, store))
	}
	if failures == nil && len(s.rows) == 0 {
		return errors.New("no case matches --cases; --list prints their names")
	}
	lost := slices.DeleteFunc(slices.Clone(s.rows), func(r row) bool { return r.ratio() < 1 })
	slices.SortFunc(lost, func(a, b row) int { return cmp.Compare(b.ratio(), a.ratio()) })
	fmt.Printf("\netcd is cheaper in %d of %d cases.\n", len(lost), len(s.rows))
	if len(lost) > 0 {
		fmt.Println("\n" + heading)
	}
	for _, row := range lost {
		fmt.Println(row)
	}
	if s.filter.String() == "" {
		fmt.Printf("\nNot covered: %s.\n", s.coverage.missing())
	}
	return failures
}

// runStore loads a store into two new servers, and measures each case on both before the next.
func (s *sweep) runStore(ctx context.Context, store *store) error {
	benchmarks := s.selected(store)
	if len(benchmarks) == 0 {
		return nil
	}
	// The limit only detects a server that hangs.
	ctx, cancel := context.WithTimeout(ctx, 10*time.Minute+10*time.Duration(len(benchmarks))*s.duration)
	defer cancel()
	var members [2]*member
	for index, programs := range s.programs {
		m, err := start(ctx, programs, &s.coverage)
		if err != nil {
			return err
		}
		defer m.stop()
		if err := store.load(m); err != nil {
			return fmt.Errorf("loading %s into %s: %w", store.name, programs.server, err)
		}
		members[index] = m
	}
	var failures error
	for _, benchmark := range benchmarks {
		if err := s.compare(members, benchmark); err != nil {
			failures = errors.Join(failures, fmt.Errorf("%s: %w", benchmark.name, err))
		}
		if ctx.Err() != nil {
			break
		}
	}
	return failures
}

func (s *sweep) compare(members [2]*member, b benchmark) (err error) {
	result, sizes := row{name: b.name}, [2]int{}
	for index, m := range members {
		if result.cpu[index], sizes[index], err = measure(m, b, s.duration); err != nil {
			return fmt.Errorf("%s: %w", m.programs.server, err)
		}
	}
	if sizes[0] != sizes[1] {
		return fmt.Errorf("the size of the result is %d with Reeve and %d with etcd", sizes[0], sizes[1])
	}
	fmt.Println(result)
	s.rows = append(s.rows, result)
	return nil
}

// measure repeats an operation for the duration, and returns its mean CPU time and the size of its last result. The first operation
// only warms the caches, unless it is the only one.
func measure(m *member, b benchmark, duration time.Duration) (cpu time.Duration, size int, err error) {
	// A window is one interval of measured CPU time.
	window := func(deadline time.Time) (operations int, err error) {
		if b.prepare != nil {
			if err := b.prepare(m); err != nil {
				return 0, err
			}
			time.Sleep(settle)
		}
		before := m.cpu()
		for operations == 0 || b.prepare == nil && time.Now().Before(deadline) {
			if size, err = b.run(m); err != nil {
				return 0, err
			}
			operations += max(b.requests, 1)
		}
		time.Sleep(settle)
		cpu += m.cpu() - before
		return operations, nil
	}
	if _, err = window(time.Time{}); err != nil || b.once {
		return cpu, size, err
	}
	cpu = 0
	total := 0
	for deadline := time.Now().Add(duration); total == 0 || time.Now().Before(deadline); {
		operations, err := window(deadline)
		if err != nil {
			return 0, 0, err
		}
		total += operations
	}
	return cpu / time.Duration(total), size, nil
}

func (r row) ratio() float64 {
	return r.cpu[0].Seconds() / r.cpu[1].Seconds()
}

func (r row) String() string {
	return fmt.Sprintf("| %s | %.1f | %.1f | %.2f |", r.name, r.cpu[0].Seconds()*1e6, r.cpu[1].Seconds()*1e6, r.ratio())
}
