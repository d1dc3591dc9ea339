package main

import (
	"context"
	"fmt"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// values returns keys and values in the order in which they came.
func values(answer *clientv3.GetResponse) []string {
	found := []string{}
	for _, pair := range answer.Kvs {
		found = append(found, fmt.Sprintf("%s=%s", pair.Key, pair.Value))
	}
	return found
}

func keys(ctx context.Context, client *clientv3.Client) {
	must(client.Put(ctx, "go/a", "1"))
	put := must(client.Put(ctx, "go/a", "2", clientv3.WithPrevKV()))
	same(string(put.PrevKv.Value), "1", "the value before")
	same(values(must(client.Get(ctx, "go/a"))), []string{"go/a=2"}, "the key")
	old := must(client.Get(ctx, "go/a", clientv3.WithRev(put.Header.Revision-1)))
	same(values(old), []string{"go/a=1"}, "the key one revision earlier")

	for number := range 30 {
		must(client.Put(ctx, fmt.Sprintf("go/r/%02d", number), fmt.Sprint(99-number)))
	}
	page := must(client.Get(ctx, "go/r/", clientv3.WithPrefix(), clientv3.WithLimit(2)))
	same(values(page), []string{"go/r/00=99", "go/r/01=98"}, "a page")
	same(page.More, true, "there is more than a page")
	same(page.Count, 30, "the number of keys")
	byValue := must(client.Get(ctx, "go/r/", clientv3.WithPrefix(), clientv3.WithLimit(1),
		clientv3.WithSort(clientv3.SortByValue, clientv3.SortAscend)))
	same(values(byValue), []string{"go/r/29=70"}, "the smallest value")
	stream := must(client.GetStream(ctx, "go/r/", clientv3.WithPrefix()))
	same(len(must(clientv3.GetStreamToGetResponse(stream)).Kvs), 30, "a range in pieces")
	deleted := must(client.Delete(ctx, "go/r/", clientv3.WithPrefix(), clientv3.WithPrevKV()))
	same([]int64{deleted.Deleted, int64(len(deleted.PrevKvs))}, []int64{30, 30}, "deleted keys")

	_, err := client.Put(ctx, "", "1")
	same(err, rpctypes.ErrEmptyKey, "a put without a key")
}

func transactions(ctx context.Context, client *clientv3.Client) {
	must(client.Put(ctx, "go/t", "1"))
	swap := func(expected, value string) *clientv3.TxnResponse {
		return must(client.Txn(ctx).
			If(clientv3.Compare(clientv3.Value("go/t"), "=", expected)).
			Then(clientv3.OpPut("go/t", value), clientv3.OpGet("go/t")).
			Else(clientv3.OpTxn(nil, []clientv3.Op{clientv3.OpGet("go/t")}, nil)).
			Commit())
	}
	done := swap("1", "2")
	same(done.Succeeded, true, "a swap of the right value")
	same(string(done.Responses[1].GetResponseRange().Kvs[0].Value), "2", "what the transaction reads after it has written")
	refused := swap("1", "3")
	same(refused.Succeeded, false, "a swap of the wrong value")
	inner := refused.Responses[0].GetResponseTxn().Responses[0].GetResponseRange()
	same(string(inner.Kvs[0].Value), "2", "the transaction within")
	_, err := client.Txn(ctx).Then(clientv3.OpPut("go/t", "4"), clientv3.OpPut("go/t", "5")).Commit()
	same(err, rpctypes.ErrDuplicateKey, "a key put twice")
}

func watch(ctx context.Context, client *clientv3.Client) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	shown := client.Watch(ctx, "go/w/", clientv3.WithPrefix(), clientv3.WithPrevKV(), clientv3.WithCreatedNotify())
	same(next(ctx, shown, "the watch").Created, true, "the watch begins")
	first := must(client.Put(ctx, "go/w/a", "1")).Header.Revision
	must(client.Put(ctx, "go/w/a", "2"))
	must(client.Delete(ctx, "go/w/a"))
	seen := []string{}
	for len(seen) < 3 {
		for _, event := range next(ctx, shown, "the watch").Events {
			before := ""
			if event.PrevKv != nil {
				before = string(event.PrevKv.Value)
			}
			seen = append(seen, fmt.Sprintf("%s %s=%s before %q", event.Type, event.Kv.Key, event.Kv.Value, before))
		}
	}
	same(seen, []string{
		`PUT go/w/a=1 before ""`,
		`PUT go/w/a=2 before "1"`,
		`DELETE go/w/a= before "2"`,
	}, "the events")

	past := client.Watch(ctx, "go/w/a", clientv3.WithRev(first), clientv3.WithFilterPut())
	same(next(ctx, past, "the watch of the past").Events[0].Type, clientv3.EventTypeDelete, "the only event that is no put")
	succeeds(client.RequestProgress(ctx))
	for told := false; !told; {
		answer := next(ctx, past, "the progress")
		told = answer.IsProgressNotify()
	}
}

func leases(ctx context.Context, client *clientv3.Client) {
	lease := must(client.Grant(ctx, 600))
	same(lease.TTL, 600, "the time of the lease")
	must(client.Put(ctx, "go/l", "1", clientv3.WithLease(lease.ID)))
	same(must(client.KeepAliveOnce(ctx, lease.ID)).TTL, 600, "the time after it was renewed")
	left := must(client.TimeToLive(ctx, lease.ID, clientv3.WithAttachedKeys()))
	same(fmt.Sprintf("%d %s", left.GrantedTTL, left.Keys), "600 [go/l]", "what the lease holds")
	kept := must(client.KeepAlive(ctx, lease.ID))
	same(next(ctx, kept, "keeping alive").TTL, 600, "the time of a lease that is kept alive")
	must(client.Revoke(ctx, lease.ID))
	same(len(must(client.Get(ctx, "go/l")).Kvs), 0, "keys of a revoked lease")
	_, err := client.KeepAliveOnce(ctx, lease.ID)
	same(err, rpctypes.ErrLeaseNotFound, "renewing a revoked lease")
}

func compaction(ctx context.Context, client *clientv3.Client) {
	must(client.Put(ctx, "go/c", "1"))
	revision := must(client.Put(ctx, "go/c", "2")).Header.Revision
	must(client.Compact(ctx, revision, clientv3.WithCompactPhysical()))
	_, err := client.Get(ctx, "go/c", clientv3.WithRev(revision-1))
	same(err, rpctypes.ErrCompacted, "reading what was compacted")
	shown := next(ctx, client.Watch(ctx, "go/c", clientv3.WithRev(revision-1)), "the watch of what was compacted")
	same(shown.CompactRevision, revision, "the oldest revision that can be watched")
	same(shown.Err(), error(rpctypes.ErrCompacted), "watching what was compacted")
}

func status(ctx context.Context, client *clientv3.Client) {
	members := must(client.MemberList(ctx)).Members
	same(len(members), 1, "the number of members")
	status := must(client.Status(ctx, client.Endpoints()[0]))
	same([]any{status.Version, status.Leader}, []any{"3.7.5", members[0].ID}, "version and leader")
	must(client.HashKV(ctx, client.Endpoints()[0], 0))
	must(client.Defragment(ctx, client.Endpoints()[0]))
	same(len(must(client.AlarmList(ctx)).Alarms), 0, "alarms")
}
