package main

import (
	"context"
	"fmt"
	"net"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"google.golang.org/grpc"
)

const (
	requestTimeout  = 10 * time.Second
	requestInterval = time.Second
	leaseSeconds    = 10
	// A slow list takes 2.4 s, which is within the time that etcd allows at a graceful shutdown.
	slowDelayPerByte = 3 * time.Microsecond
)

// A client is etcd's Go client, with the name under which its losses are counted.
type client struct {
	*clientv3.Client
	*run
	name string
}

func (r *run) newClient(name string, urls []string, delayPerByte time.Duration) client {
	dial := func(ctx context.Context, address string) (net.Conn, error) {
		conn, err := r.link.dial(ctx, address)
		if err != nil {
			return nil, err
		}
		conn.delayPerByte = delayPerByte
		conn.onClose = sync.OnceFunc(func() { r.losses.add(name+": connection dropped", address) })
		return conn, nil
	}
	config := r.config
	config.Endpoints = urls
	// A fixed window keeps a slow list in the server, as a larger list would be.
	config.DialOptions = []grpc.DialOption{grpc.WithContextDialer(dial), grpc.WithStaticStreamWindowSize(64 << 10)}
	return client{connect(config), r, name + ": "}
}

// startClients starts every kind of gRPC client on these endpoints.
func (r *run) startClients(name string, urls []string) {
	// This client only watches, so it sends nothing that would reveal a dead connection.
	watcher := r.newClient(name, urls, 0)
	worker := r.newClient(name, urls, 0)
	worker.holdLock()
	worker.repeat("write", requestInterval, worker.compareAndSwap)
	worker.repeat("list", requestInterval, func(ctx context.Context) error {
		_, err := worker.Get(ctx, listPrefix, clientv3.WithPrefix(), clientv3.WithLimit(20))
		return err
	})
	// Round robin puts one stream of each kind on each member.
	for _, key := range []string{"busy", "quiet"} {
		for range urls {
			watcher.holdWatch(forever, key+" watch", key)
		}
	}
	for range urls {
		watcher.holdWatch(clientv3.WithRequireLeader(forever), "watch that requires a leader", "busy")
	}
	go r.newClient(name, urls, 0).openWatches()
	if urls[0] == r.config.Endpoints[0] {
		slow := r.newClient(name, urls, slowDelayPerByte)
		go func() {
			// The first list is in flight when the disturbance begins. It is counted separately, because etcd also cuts off
			// lists that begin during a shutdown.
			<-r.compacted
			slow.send("first slow list", slow.streamList)
			slow.repeat("slow list", 3*requestInterval, slow.streamList)
		}()
	}
}

// repeat sends one request after another in the background, at most one per interval.
func (c client) repeat(operation string, interval time.Duration, request func(context.Context) error) {
	go func() {
		for range time.Tick(interval) {
			c.send(operation, request)
		}
	}()
}

func (c client) send(operation string, request func(context.Context) error) {
	ctx, cancel := context.WithTimeout(forever, requestTimeout)
	defer cancel()
	<-c.losses.await(c.name+operation+" failed", func() { c.losses.addError(c.name+operation, request(ctx)) })
}

func (c client) compareAndSwap(ctx context.Context) error {
	key := c.prefix + c.name
	current, err := c.Get(ctx, key)
	if err != nil {
		return err
	}
	var revision int64
	if len(current.Kvs) > 0 {
		revision = current.Kvs[0].ModRevision
	}
	_, err = c.Txn(ctx).If(clientv3.Compare(clientv3.ModRevision(key), "=", revision)).Then(clientv3.OpPut(key, "")).Commit()
	return err
}

func (c client) streamList(ctx context.Context) error {
	chunks, err := c.GetStream(ctx, listPrefix, clientv3.WithPrefix())
	if err != nil {
		return err
	}
	list, err := clientv3.GetStreamToGetResponse(chunks)
	if err == nil && len(list.Kvs) != listKeys {
		return fmt.Errorf("the list has only %d keys", len(list.Kvs))
	}
	return err
}

// holdWatch watches a key on a stream of its own until the key's last event.
func (c client) holdWatch(ctx context.Context, name, key string) {
	responses := retry(func(context.Context) (clientv3.WatchChan, error) {
		responses := clientv3.NewWatcher(c.Client).Watch(ctx, c.prefix+key, clientv3.WithCreatedNotify())
		created := <-responses
		return responses, created.Err()
	})
	name = c.name + name
	c.losses.await(name+" fell silent", func() {
		var version int64
		for response := range responses {
			if err := response.Err(); err != nil {
				c.losses.addError(name, err)
				return
			}
			for _, event := range response.Events {
				if event.Kv.Version != version+1 {
					c.losses.add(name+" missed or repeated an event", fmt.Sprint(event.Kv.Version, " after ", version))
				}
				if version = event.Kv.Version; string(event.Kv.Value) == lastValue {
					return
				}
			}
		}
		c.losses.add(name+" failed", "the channel was closed")
	})
}

// openWatches keeps opening watch streams. With authentication, the client logs in again for each.
func (c client) openWatches() {
	// The limit keeps the load light during a long outage.
	pending := make(chan struct{}, 6)
	for range time.Tick(requestInterval) {
		pending <- struct{}{}
		c.losses.await(c.name+"new watch fell silent", func() {
			watcher := clientv3.NewWatcher(c.Client)
			defer watcher.Close()
			start := time.Now()
			created := <-watcher.Watch(forever, c.prefix, clientv3.WithCreatedNotify())
			c.losses.addError(c.name+"new watch", created.Err())
			<-pending
			// etcd sometimes rejects a new token while it catches up. That must not hide a member that gives up during a stall.
			if created.Err() != nil && time.Since(start) > 5*time.Second {
				if time.Sleep(3 * time.Second); c.link.state.Load() != healed {
					c.losses.addError(c.name+"waiting watch", created.Err())
				}
			}
		})
	}
}

// holdLock takes a lock with one lease, and waits for it with another.
func (c client) holdLock() {
	newMutex := func() *concurrency.Mutex {
		session := retry(func(context.Context) (*concurrency.Session, error) {
			return concurrency.NewSession(c.Client, concurrency.WithTTL(leaseSeconds))
		})
		go func() {
			<-session.Done()
			c.losses.add(c.name+"lease lost", "the session ended")
		}()
		return concurrency.NewMutex(session, c.prefix+c.name+"lock")
	}
	holder := newMutex()
	retry(func(ctx context.Context) (any, error) { return nil, holder.Lock(ctx) })
	waiter := newMutex()
	go func() {
		// The holder never unlocks, so a result without a client error means that a lease has expired.
		if err := waiter.Lock(forever); err == nil || err == concurrency.ErrSessionExpired {
			c.losses.add(c.name+"lease lost", "the lock was released")
		} else {
			c.losses.addError(c.name+"wait for a lock", err)
		}
	}()
}
