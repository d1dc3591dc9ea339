package main

import (
	"bufio"
	"context"
	"fmt"
	"os"
	"sync"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// Seconds that a lease of the crowd survives without a renewal.
const crowdLeaseTTL = 60

// crowd connects this many clients of one user, each with a watch and a lease, and prints "connected". The caller then restarts
// members and writes a line to stdin. Every client must still have its watch and its lease.
func crowd(ctx context.Context, config clientv3.Config, size int) {
	var connected, finished sync.WaitGroup
	restarted := make(chan struct{})
	connected.Add(size)
	for range size {
		finished.Go(func() {
			client := must(clientv3.New(config))
			events := client.Watch(ctx, "go/crowd", clientv3.WithCreatedNotify())
			created := next(ctx, events, "the watch")
			succeeds(created.Err())
			lease := must(client.Grant(ctx, crowdLeaseTTL)).ID
			renewals := must(client.KeepAlive(ctx, lease))
			next(ctx, renewals, "the lease")
			connected.Done()

			<-restarted
			for len(renewals) > 0 {
				<-renewals
			}
			response := next(ctx, events, "the watch")
			succeeds(response.Err())
			same(len(response.Events), 1, "the events after the restart")
			next(ctx, renewals, "the lease")
		})
	}
	connected.Wait()
	fmt.Println("connected")
	must(bufio.NewReader(os.Stdin).ReadString('\n'))
	must(must(clientv3.New(config)).Put(ctx, "go/crowd", "restarted"))
	close(restarted)
	finished.Wait()
}
