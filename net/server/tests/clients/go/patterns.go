package main

import (
	"context"
	"fmt"
	"strconv"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"go.etcd.io/etcd/client/v3/mirror"
	"go.etcd.io/etcd/client/v3/namespace"
	"go.etcd.io/etcd/client/v3/naming/endpoints"
)

func namespaces(ctx context.Context, client *clientv3.Client) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	own := namespace.NewKV(client, "go/own/")
	shown := namespace.NewWatcher(client, "go/own/").Watch(ctx, "", clientv3.WithPrefix(), clientv3.WithCreatedNotify())
	next(ctx, shown, "the watch of a namespace")
	must(own.Put(ctx, "a", "1"))
	must(client.Put(ctx, "go/ownership", "2"))
	same(values(must(own.Get(ctx, "\x00", clientv3.WithFromKey()))), []string{"a=1"}, "everything in the namespace")
	same(values(must(client.Get(ctx, "go/own/a"))), []string{"go/own/a=1"}, "the same from outside")
	same(string(next(ctx, shown, "the watch of a namespace").Events[0].Kv.Key), "a", "a key in a watch of the namespace")
	swapped := must(own.Txn(ctx).If(clientv3.Compare(clientv3.Version("a"), "=", 1)).Then(clientv3.OpDelete("a")).Commit())
	same(swapped.Succeeded, true, "a transaction in the namespace")
}

// mirrors copies a prefix with more pairs than one page of the mirror holds, and then what changes.
func mirrors(ctx context.Context, client *clientv3.Client) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	const pairs = 1100
	for begin := 0; begin < pairs; begin += 100 {
		puts := []clientv3.Op{}
		for number := begin; number < begin+100; number++ {
			puts = append(puts, clientv3.OpPut(fmt.Sprintf("go/mirrored/%04d", number), "1"))
		}
		must(client.Txn(ctx).Then(puts...).Commit())
	}
	syncer := mirror.NewSyncer(client, "go/mirrored/", 0)
	pages, failed := syncer.SyncBase(ctx)
	copied := 0
	for page := range pages {
		copied += len(page.Kvs)
	}
	succeeds(<-failed)
	same(copied, pairs, "mirrored pairs")
	updates := syncer.SyncUpdates(ctx)
	must(client.Put(ctx, "go/mirrored/0007", "2"))
	same(string(next(ctx, updates, "the mirror").Events[0].Kv.Value), "2", "a mirrored change")
}

func serviceEndpoints(ctx context.Context, client *clientv3.Client) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	manager := must(endpoints.NewManager(client, "go/service"))
	changes := must(manager.NewWatchChannel(ctx))
	place := endpoints.Endpoint{Addr: "127.0.0.1:1", Metadata: "blue"}
	succeeds(manager.AddEndpoint(ctx, "go/service/one", place))
	same(*next(ctx, changes, "the service")[0], endpoints.Update{Op: endpoints.Add, Key: "go/service/one", Endpoint: place}, "a new endpoint")
	same(must(manager.List(ctx)), endpoints.Key2EndpointMap{"go/service/one": place}, "the endpoints")
	succeeds(manager.DeleteEndpoint(ctx, "go/service/one"))
	same(next(ctx, changes, "the service")[0].Op, endpoints.Delete, "an endpoint that has gone")
}

// workers registers workers by a lease each; somebody watches who is there. One ends properly, another stops giving signs.
func workers(ctx context.Context, client *clientv3.Client) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	begin := must(client.Get(ctx, "go/workers/", clientv3.WithPrefix())).Header.Revision + 1
	present := map[string]bool{}
	shown := client.Watch(ctx, "go/workers/", clientv3.WithPrefix(), clientv3.WithRev(begin))
	// After a stall, one response may hold both a put and its expiry, so apply one event at a time.
	var pending []*clientv3.Event
	until := func(count int) {
		for len(present) != count {
			for len(pending) == 0 {
				pending = next(ctx, shown, "the watch of the workers").Events
			}
			if event := pending[0]; event.Type == clientv3.EventTypePut {
				present[string(event.Kv.Key)] = true
			} else {
				delete(present, string(event.Kv.Key))
			}
			pending = pending[1:]
		}
	}
	register := func(name string, ttl int) *concurrency.Session {
		for {
			start := time.Now()
			session := must(concurrency.NewSession(client, concurrency.WithTTL(ttl)))
			_, err := client.Put(ctx, "go/workers/"+name, "ready", clientv3.WithLease(session.Lease()))
			// Retry only if a stall has outlasted the lease.
			if err != rpctypes.ErrLeaseNotFound || time.Since(start) < time.Duration(ttl)*time.Second {
				succeeds(err)
				return session
			}
		}
	}
	steady, proper, silent := register("steady", 60), register("proper", 60), register("silent", 1)
	until(3)
	succeeds(proper.Close())
	until(2)
	silent.Orphan()
	until(1)
	same(present, map[string]bool{"go/workers/steady": true}, "who is left")
	succeeds(steady.Close())
}

// configuration is read once and then followed, so that no change is missed and none is seen twice.
func configuration(ctx context.Context, client *clientv3.Client) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	must(client.Put(ctx, "go/config/size", "0"))
	read := must(client.Get(ctx, "go/config/", clientv3.WithPrefix()))
	const changes = 50
	changing := background(func() {
		for number := range changes {
			must(client.Put(ctx, "go/config/size", strconv.Itoa(number+1)))
		}
	})
	size := must(strconv.Atoi(string(read.Kvs[0].Value)))
	shown := client.Watch(ctx, "go/config/", clientv3.WithPrefix(), clientv3.WithRev(read.Header.Revision+1))
	for size < changes {
		for _, event := range next(ctx, shown, "the watch of the configuration").Events {
			value := must(strconv.Atoi(string(event.Kv.Value)))
			same(value, size+1, "the next value")
			size = value
		}
	}
	<-changing
}
