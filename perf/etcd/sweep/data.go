package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"slices"
	"sync"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// dataBenchmarks are the cases whose cost depends on the values. Those that change the store come last.
func dataBenchmarks(s *store) []benchmark {
	return slices.Concat(rangeBenchmarks(s, 0), []benchmark{
		replay("watch/replay", s.keys, func(*member) int64 { return 1 }),
		{name: "compare-range", run: func(m *member) (int, error) {
			exist := clientv3.Compare(clientv3.Version(key(0)).WithRange(key(min(s.keys, 1000))), ">", 0)
			return succeeded(m.Txn(m.ctx).If(exist).Commit())
		}},
		{name: "hashkv", run: func(m *member) (int, error) { return ignore(m.HashKV(m.ctx, m.endpoint, 0)) }},
		{name: "snapshot/save", once: true, run: func(m *member) (int, error) { return 0, save(m) }},
		{name: "snapshot/restore", once: true, prepare: save, run: func(m *member) (int, error) {
			return 0, m.runTool("snapshot", "restore", m.path("snapshot"), "--data-dir", m.path("restored"))
		}},
		{name: "defragment", once: true, run: func(m *member) (int, error) { return ignore(m.Defragment(m.ctx, m.endpoint)) }},
	}, writeBenchmarks(s), concurrentPuts(s))
}

// concurrentPuts saturates the server with small puts.
func concurrentPuts(s *store) []benchmark {
	const clients, puts = 1000, 10
	value := s.value(rand.New(rand.NewPCG(2, 2)))
	if len(value) > 256 {
		return nil
	}
	return []benchmark{{name: fmt.Sprintf("put/%d-clients", clients), requests: clients * puts, run: func(m *member) (int, error) {
		failures := make([]error, clients)
		var running sync.WaitGroup
		for client := range failures {
			running.Go(func() {
				for range puts {
					failures[client] = cmp.Or(failures[client], failure(m.Put(m.ctx, key(rand.IntN(s.keys)), value)))
				}
			})
		}
		running.Wait()
		return 0, cmp.Or(failures...)
	}}}
}

func historyBenchmarks(s *store) []benchmark {
	const back = 30
	from := func(m *member) int64 { return m.revisionBack(back) + 1 }
	return slices.Concat(rangeBenchmarks(s, 0), rangeBenchmarks(s, 3), rangeBenchmarks(s, 60), []benchmark{
		{name: fmt.Sprintf("watch/resume-%d", s.keys), run: func(m *member) (int, error) {
			return watch(m, s.keys, back, nil, func(number int) (string, []clientv3.OpOption) {
				return key(number), []clientv3.OpOption{clientv3.WithRev(from(m))}
			})
		}},
		replay("watch/replay", back*s.keys, from),
		replay("watch/replay/prev-kv", back*s.keys, from, clientv3.WithPrevKV()),
		replay("watch/replay/filtered", back*s.keys, from, clientv3.WithFilterDelete(), clientv3.WithFragment(), clientv3.WithProgressNotify()),
		{name: "hashkv/back-60", run: func(m *member) (int, error) { return ignore(m.HashKV(m.ctx, m.endpoint, m.revisionBack(60))) }},
		{name: "compact", once: true, run: func(m *member) (int, error) {
			return ignore(m.Compact(m.ctx, m.revisionBack(0), clientv3.WithCompactPhysical()))
		}},
	})
}

func writeBenchmarks(s *store) []benchmark {
	value := s.value(rand.New(rand.NewPCG(2, 2)))
	// A request must stay below 1.5 MiB and 128 operations.
	batch := max(1, min(100, 1_000_000/len(value)))
	put := func(m *member, options ...clientv3.OpOption) (int, error) {
		return ignore(m.Put(m.ctx, "written", value, options...))
	}
	putBatch := func(m *member) (int, error) {
		var puts []clientv3.Op
		for number := range batch {
			puts = append(puts, clientv3.OpPut(fmt.Sprint("batch/", number), value))
		}
		return succeeded(m.Txn(m.ctx).Then(puts...).Commit())
	}
	deleteBatch := func(name string, options ...clientv3.OpOption) benchmark {
		prepare := func(m *member) error { _, err := putBatch(m); return err }
		return benchmark{name: fmt.Sprint("delete/", batch, name), prepare: prepare, run: func(m *member) (int, error) {
			response, err := m.Delete(m.ctx, "batch/", append(options, clientv3.WithPrefix())...)
			if err != nil {
				return 0, err
			}
			return int(response.Deleted) + len(response.PrevKvs), nil
		}}
	}
	return []benchmark{
		{name: "put", run: func(m *member) (int, error) { return put(m) }},
		{name: "put/prev-kv", run: func(m *member) (int, error) { return put(m, clientv3.WithPrevKV()) }},
		{name: "put/ignore-value", run: func(m *member) (int, error) {
			return ignore(m.Put(m.ctx, key(0), "", clientv3.WithIgnoreValue(), clientv3.WithIgnoreLease()))
		}},
		{name: "txn/compare-value", run: func(m *member) (int, error) {
			differs := clientv3.Compare(clientv3.Value(key(0)), "!=", "")
			return succeeded(m.Txn(m.ctx).If(differs).Then(clientv3.OpPut(key(0), value)).Else(clientv3.OpGet(key(0))).Commit())
		}},
		{name: fmt.Sprint("txn/put-", batch), run: putBatch},
		deleteBatch(""),
		deleteBatch("/prev-kv", clientv3.WithPrevKV()),
		{name: "watch/fan-out-10", run: func(m *member) (int, error) {
			write := func() error { _, err := putBatch(m); return err }
			return watch(m, 10, batch, write, func(int) (string, []clientv3.OpOption) {
				return "batch/", []clientv3.OpOption{clientv3.WithPrefix()}
			})
		}},
	}
}

// replay reads this many events of all keys with one watch.
func replay(name string, events int, from func(*member) int64, options ...clientv3.OpOption) benchmark {
	return benchmark{name: name, run: func(m *member) (int, error) {
		return watch(m, 1, events, nil, func(int) (string, []clientv3.OpOption) {
			return key(0), append([]clientv3.OpOption{clientv3.WithRange(key(9_999_999)), clientv3.WithRev(from(m))}, options...)
		})
	}}
}

// watch creates watchers one after another on a new stream, calls write if there is one, and waits for each watcher's events.
func watch(m *member, watchers, events int, write func() error, request func(number int) (string, []clientv3.OpOption)) (int, error) {
	ctx, cancel := context.WithCancel(m.ctx)
	defer cancel()
	stream := clientv3.NewWatcher(m.Client)
	defer stream.Close()
	var channels []clientv3.WatchChan
	for number := range watchers {
		key, options := request(number)
		channels = append(channels, stream.Watch(ctx, key, options...))
	}
	if write != nil {
		if err := write(); err != nil {
			return 0, err
		}
	}
	total := 0
	for number, channel := range channels {
		for total < (number+1)*events {
			response, isOpen := <-channel
			if !isOpen || response.Err() != nil {
				return 0, errors.Join(errors.New("the watch has ended"), response.Err(), ctx.Err())
			}
			total += len(response.Events)
		}
	}
	return total, nil
}

func save(m *member) error {
	response, err := m.SnapshotWithVersion(m.ctx)
	if err != nil {
		return err
	}
	defer response.Snapshot.Close()
	file, err := os.Create(m.path("snapshot"))
	if err != nil {
		return err
	}
	_, err = io.Copy(file, response.Snapshot)
	return errors.Join(err, file.Close())
}

// ignore is for a response that has no size.
func ignore[T any](_ T, err error) (int, error) {
	return 0, err
}

func succeeded(response *clientv3.TxnResponse, err error) (int, error) {
	if err != nil {
		return 0, err
	}
	if !response.Succeeded {
		return 0, errors.New("the comparison has failed")
	}
	return len(response.Responses), nil
}
