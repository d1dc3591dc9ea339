// Queue adds a job, or works on jobs. A job can be started several times, but exactly one result is recorded.
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"strings"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"reeve.invalid/recipes/recipe"
)

const (
	queue   = "/queue/"
	jobs    = queue + "jobs/"
	claims  = queue + "claims/"
	results = queue + "results/"
	// Workers consider this many of the oldest jobs, so it must be at least the number of workers.
	window = 100
)

func main() {
	switch args := os.Args[1:]; {
	case len(args) == 3 && args[0] == "add":
		add(recipe.Connect(), args[1], args[2])
	case len(args) == 1 && args[0] == "work":
		recipe.WithSession(recipe.Connect(), work)
	default:
		log.Fatal("usage: queue add ID PAYLOAD | queue work")
	}
}

func createdAt(key string, revision int64) clientv3.Cmp {
	return clientv3.Compare(clientv3.CreateRevision(key), "=", revision)
}

// A failed request may have been applied. The retry is safe because the transaction does nothing if the ID is known.
func add(client *clientv3.Client, id, payload string) {
	for {
		ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
		_, err := client.Txn(ctx).If(createdAt(jobs+id, 0), createdAt(results+id, 0)).Then(clientv3.OpPut(jobs+id, payload)).Commit()
		cancel()
		if err == nil {
			return
		}
		if isRejection(err) {
			log.Fatal(err)
		}
		log.Printf("retrying: %v", err)
		time.Sleep(recipe.RetryDelay)
	}
}

// isRejection reports whether the server has refused the request itself, for example because it is too large or the store is full.
func isRejection(err error) bool {
	code := status.Code(err)
	if known, ok := errors.AsType[rpctypes.EtcdError](err); ok {
		code = known.Code()
	}
	switch code {
	case codes.InvalidArgument, codes.PermissionDenied, codes.Unauthenticated, codes.ResourceExhausted, codes.Unimplemented:
		return true
	}
	return false
}

func work(ctx context.Context, session *concurrency.Session) error {
	client := session.Client()
	oldestFirst := clientv3.WithSort(clientv3.SortByCreateRevision, clientv3.SortAscend)
	for {
		list, err := client.Get(ctx, jobs, clientv3.WithPrefix(), oldestFirst, clientv3.WithLimit(window))
		if err != nil {
			return err
		}
		for _, job := range list.Kvs {
			if err := tryJob(ctx, session, string(job.Key[len(jobs):]), string(job.Value), job.CreateRevision); err != nil {
				return err
			}
		}
		// Any response is a reason to list again: a new job, an expired claim, or the error of a compacted revision.
		watchCtx, cancel := context.WithCancel(ctx)
		<-client.Watch(watchCtx, queue, clientv3.WithPrefix(), clientv3.WithRev(list.Header.Revision+1))
		cancel()
	}
}

func tryJob(ctx context.Context, session *concurrency.Session, id, payload string, created int64) error {
	client := session.Client()
	// The claim disappears with this worker's lease, and the job is then available again.
	claim, err := client.Txn(ctx).
		If(createdAt(jobs+id, created), createdAt(claims+id, 0)).
		Then(clientv3.OpPut(claims+id, "", clientv3.WithLease(session.Lease()))).
		Commit()
	if err != nil || !claim.Succeeded {
		return err
	}
	fmt.Println("started", id)

	time.Sleep(200 * time.Millisecond) // The work. Its effects on other systems must be safe to repeat.
	result := strings.ToUpper(payload)

	finish, err := client.Txn(ctx).
		If(createdAt(claims+id, claim.Header.Revision)).
		Then(clientv3.OpPut(results+id, result), clientv3.OpDelete(jobs+id), clientv3.OpDelete(claims+id)).
		Commit()
	if err != nil {
		return err
	}
	if !finish.Succeeded {
		return errors.New("the claim was lost, so the result was discarded")
	}
	fmt.Println("finished", id)
	return nil
}
