package main

import (
	"context"
	"strconv"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	recipe "go.etcd.io/etcd/client/v3/experimental/recipes"
)

// How many contend at once.
const contenders = 5

// How long nothing has to happen until somebody counts as waiting.
const moment = 50 * time.Millisecond

// session is one of several that contend.
func session(client *clientv3.Client) *concurrency.Session {
	return must(concurrency.NewSession(client, concurrency.WithTTL(60)))
}

// together runs the same for each contender and waits for all.
func together(run func(number int)) {
	var all sync.WaitGroup
	for number := range contenders {
		all.Go(func() { run(number) })
	}
	all.Wait()
}

// waits checks that nothing comes for a moment.
func waits(done <-chan struct{}, what string) {
	select {
	case <-done:
		panic(what + " did not wait")
	case <-time.After(moment):
	}
}

// background runs something and closes the channel when it has ended.
func background(run func()) <-chan struct{} {
	done := make(chan struct{})
	go func() {
		defer close(done)
		run()
	}()
	return done
}

// increase reads, and writes one more, in two steps that nobody must come between.
func increase(ctx context.Context, client *clientv3.Client, key string) {
	count := 0
	if found := must(client.Get(ctx, key)).Kvs; len(found) > 0 {
		count = must(strconv.Atoi(string(found[0].Value)))
	}
	must(client.Put(ctx, key, strconv.Itoa(count+1)))
}

func mutex(ctx context.Context, client *clientv3.Client) {
	together(func(int) {
		session := session(client)
		lock := concurrency.NewMutex(session, "go/mutex")
		for range 3 {
			succeeds(lock.Lock(ctx))
			increase(ctx, client, "go/counted")
			succeeds(lock.Unlock(ctx))
		}
		succeeds(session.Close())
	})
	same(values(must(client.Get(ctx, "go/counted"))), []string{"go/counted=15"}, "what was counted under the lock")

	holder, other := session(client), session(client)
	held := concurrency.NewMutex(holder, "go/mutex")
	succeeds(held.Lock(ctx))
	same(concurrency.NewMutex(other, "go/mutex").TryLock(ctx), concurrency.ErrLocked, "a lock that another holds")
	// A write that only the holder of the lock may do.
	fenced := func() bool {
		return must(client.Txn(ctx).If(held.IsOwner()).Then(clientv3.OpPut("go/fenced", "1")).Commit()).Succeeded
	}
	same(fenced(), true, "a write of the holder")
	succeeds(holder.Close())
	same(fenced(), false, "a write of who has lost the lock")
	succeeds(concurrency.NewMutex(other, "go/mutex").TryLock(ctx))
	succeeds(other.Close())
}

func election(ctx context.Context, client *clientv3.Client) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	first, second := session(client), session(client)
	leader := concurrency.NewElection(first, "go/election")
	_, err := leader.Leader(ctx)
	same(err, concurrency.ErrElectionNoLeader, "before anybody stands")
	succeeds(leader.Campaign(ctx, "first"))
	observed := concurrency.NewElection(second, "go/election").Observe(ctx)
	same(string(next(ctx, observed, "the election").Kvs[0].Value), "first", "the leader")

	follower := concurrency.NewElection(second, "go/election")
	elected := background(func() { succeeds(follower.Campaign(ctx, "second")) })
	waits(elected, "the second")
	succeeds(leader.Proclaim(ctx, "still first"))
	same(string(next(ctx, observed, "the election").Kvs[0].Value), "still first", "the leader's new word")
	succeeds(leader.Resign(ctx))
	<-elected
	same(string(must(leader.Leader(ctx)).Kvs[0].Value), "second", "the next leader")
	same(string(next(ctx, observed, "the election").Kvs[0].Value), "second", "the next leader, as observed")
	same(leader.Proclaim(ctx, "again"), concurrency.ErrElectionNotLeader, "a word of who has resigned")
	succeeds(first.Close())
	succeeds(second.Close())
}

// transactionalMemory moves money between accounts from several sides; none is lost or made.
func transactionalMemory(ctx context.Context, client *clientv3.Client) {
	account := func(number int) string { return "go/account/" + strconv.Itoa(number%contenders) }
	for number := range contenders {
		must(client.Put(ctx, account(number), "100"))
	}
	levels := []concurrency.Isolation{concurrency.SerializableSnapshot, concurrency.Serializable}
	together(func(number int) {
		for round := range 4 {
			from, to := account(number), account(number+round+1)
			move := func(memory concurrency.STM) error {
				if from == to {
					return nil
				}
				left, other := must(strconv.Atoi(memory.Get(from))), must(strconv.Atoi(memory.Get(to)))
				memory.Put(from, strconv.Itoa(left-10))
				memory.Put(to, strconv.Itoa(other+10))
				return nil
			}
			must(concurrency.NewSTM(client, move, concurrency.WithAbortContext(ctx), concurrency.WithIsolation(levels[round%2])))
		}
	})
	sum := 0
	for _, pair := range must(client.Get(ctx, "go/account/", clientv3.WithPrefix())).Kvs {
		sum += must(strconv.Atoi(string(pair.Value)))
	}
	same(sum, 100*contenders, "all accounts together")
}

func queues(ctx context.Context, client *clientv3.Client) {
	queue := recipe.NewQueue(client, "go/queue")
	taken := make(chan string, contenders)
	everybody := background(func() { together(func(int) { taken <- must(recipe.NewQueue(client, "go/queue").Dequeue()) }) })
	waits(everybody, "who takes from an empty queue")
	for number := range contenders {
		succeeds(queue.Enqueue(strconv.Itoa(number)))
	}
	<-everybody
	sum := 0
	for range contenders {
		sum += must(strconv.Atoi(<-taken))
	}
	same(sum, 0+1+2+3+4, "everything was taken once")

	urgent := recipe.NewPriorityQueue(client, "go/priorities")
	for _, priority := range []uint16{3, 1, 2, 1} {
		succeeds(urgent.Enqueue(strconv.Itoa(int(priority)), priority))
	}
	order := ""
	for range 4 {
		order += must(urgent.Dequeue())
	}
	same(order, "1123", "the order of a queue with priorities")
}

func barriers(ctx context.Context, client *clientv3.Client) {
	barrier := recipe.NewBarrier(client, "go/barrier")
	succeeds(barrier.Hold())
	everybody := background(func() { together(func(int) { succeeds(recipe.NewBarrier(client, "go/barrier").Wait()) }) })
	waits(everybody, "who stands at a barrier")
	succeeds(barrier.Release())
	<-everybody

	sessions := make([]*concurrency.Session, contenders)
	for number := range sessions {
		sessions[number] = session(client)
	}
	enter := func(number int) {
		double := recipe.NewDoubleBarrier(sessions[number], "go/double", contenders)
		succeeds(double.Enter())
		succeeds(double.Leave())
	}
	together(enter)
	for _, session := range sessions {
		succeeds(session.Close())
	}
}

func readersAndWriters(ctx context.Context, client *clientv3.Client) {
	sessions := []*concurrency.Session{session(client), session(client), session(client)}
	lock := func(number int) *recipe.RWMutex { return recipe.NewRWMutex(sessions[number], "go/rw") }
	one, two, writer := lock(0), lock(1), lock(2)
	succeeds(one.RLock())
	succeeds(two.RLock())
	writing := background(func() { succeeds(writer.Lock()) })
	waits(writing, "the writer")
	succeeds(one.RUnlock())
	waits(writing, "the writer")
	succeeds(two.RUnlock())
	<-writing
	reading := background(func() { succeeds(one.RLock()) })
	waits(reading, "a reader behind the writer")
	succeeds(writer.Unlock())
	<-reading
	for _, session := range sessions {
		succeeds(session.Close())
	}
}
