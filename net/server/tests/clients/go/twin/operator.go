package main

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
)

const (
	listPrefix         = "list/"
	listKeys           = 200
	listValueBytes     = 4000
	eventInterval      = 300 * time.Millisecond
	compactionInterval = time.Minute
	// The value of the last event of each watched key.
	lastValue = "last"
)

// The operator prepares the cluster, writes the watched keys and compacts. Its link never fails, and its errors are not counted.
type operator struct {
	*run
	// One client for each member.
	members []*clientv3.Client
	// The client of the last member.
	writer *clientv3.Client
}

func (r *run) newOperator() *operator {
	o := &operator{run: r}
	for index, url := range r.config.Endpoints {
		config := r.config
		config.Endpoints = []string{url}
		if index == 0 && config.Password != "" {
			enableAuthentication(connect(config))
		}
		o.writer = connect(config)
		o.members = append(o.members, o.writer)
	}
	return o
}

func enableAuthentication(client *clientv3.Client) {
	defer client.Close()
	retry(func(ctx context.Context) (any, error) {
		// These fail if an earlier run has done them. AuthEnable reports any other failure.
		_, _ = client.UserAdd(ctx, client.Username, client.Password)
		_, _ = client.UserGrantRole(ctx, client.Username, "root")
		return client.AuthEnable(ctx)
	})
}

// prepare writes the keys to be listed, and transfers the leadership.
func (o *operator) prepare(leader int) {
	var puts []clientv3.Op
	for key := range listKeys {
		puts = append(puts, clientv3.OpPut(fmt.Sprint(listPrefix, key), strings.Repeat("v", listValueBytes)))
		if len(puts) == listKeys/2 {
			retry(func(ctx context.Context) (any, error) { return o.writer.Txn(ctx).Then(puts...).Commit() })
			puts = nil
		}
	}
	retry(func(ctx context.Context) (any, error) {
		status, err := o.members[leader].Status(ctx, o.config.Endpoints[leader])
		if err != nil || status.Leader == status.Header.MemberId {
			return nil, err
		}
		for _, member := range o.members {
			// Only the leader accepts this request.
			_, _ = member.MoveLeader(ctx, status.Header.MemberId)
		}
		return nil, errors.New("the leadership was not transferred")
	})
}

// token returns root's auth token, or nothing without authentication.
func (o *operator) token() string {
	if o.config.Password == "" {
		return ""
	}
	return retry(func(ctx context.Context) (*clientv3.AuthenticateResponse, error) {
		return o.members[0].Authenticate(ctx, o.config.Username, o.config.Password)
	}).Token
}

func (o *operator) put(key, value string) int64 {
	return retry(func(ctx context.Context) (*clientv3.PutResponse, error) {
		return o.writer.Put(ctx, o.prefix+key, value)
	}).Header.Revision
}

// startTraffic compacts past the start of the quiet watches, and then keeps writing and compacting.
func (o *operator) startTraffic() {
	o.put("busy", "")
	go func() {
		for range time.Tick(eventInterval) {
			_, _ = o.writer.Put(forever, o.prefix+"busy", strings.Repeat("v", 500))
		}
	}()
	// The waits for locks must have begun before the compaction.
	time.Sleep(time.Second)
	revision := o.put("busy", "")
	retry(func(ctx context.Context) (any, error) {
		if _, err := o.writer.Compact(ctx, revision); !errors.Is(err, rpctypes.ErrCompacted) {
			return nil, err
		}
		return nil, nil
	})
	go func() {
		// Like Kubernetes, compact to the revision of one interval ago.
		for range time.Tick(compactionInterval) {
			_, _ = o.writer.Compact(forever, revision)
			if response, err := o.writer.Get(forever, o.prefix); err == nil {
				revision = response.Header.Revision
			}
		}
	}()
	close(o.compacted)
	time.Sleep(2 * eventInterval)
}

// writeLastEvents writes the events for which the watchers wait. The gateway's watchers also get one above 64 KiB.
func (o *operator) writeLastEvents() {
	o.put("busy/large", strings.Repeat("v", 70_000))
	o.put("busy", lastValue)
	o.put("quiet", lastValue)
}
