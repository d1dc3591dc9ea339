package main

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// losses collects what the clients lose. A kind has the form "CLIENT: LOSS", and contains nothing that varies between runs.
type losses struct {
	mutex    sync.Mutex
	examples map[string][]string
	awaited  []awaited
}

// An awaited outcome is a loss of this kind if it has not occurred by the end of the run.
type awaited struct {
	kind string
	done chan struct{}
}

func (l *losses) add(kind string, example any) {
	l.mutex.Lock()
	defer l.mutex.Unlock()
	if l.examples == nil {
		l.examples = map[string][]string{}
	}
	l.examples[kind] = append(l.examples[kind], fmt.Sprint(example))
}

// addError records an error that reached the application. All temporary errors are one kind, because it handles them alike.
func (l *losses) addError(operation string, err error) {
	if err == nil {
		return
	}
	code := status.Code(err)
	if known, ok := errors.AsType[rpctypes.EtcdError](err); ok {
		code = known.Code()
	}
	switch {
	case errors.Is(err, rpctypes.ErrCompacted):
		l.add(operation+" was compacted", err)
	case strings.Contains(err.Error(), "invalid auth token"):
		l.add(operation+" had its token rejected", err)
	case code == codes.Unavailable, code == codes.DeadlineExceeded, strings.Contains(err.Error(), context.DeadlineExceeded.Error()):
		l.add(operation+" failed", err)
	default:
		l.add(operation+" failed with "+code.String(), err)
	}
}

// await runs a task in the background. It is a loss of this kind if the task has not returned by the end of the run.
func (l *losses) await(kind string, task func()) <-chan struct{} {
	done := make(chan struct{})
	l.mutex.Lock()
	defer l.mutex.Unlock()
	l.awaited = append(l.awaited, awaited{kind, done})
	go func() {
		task()
		close(done)
	}()
	return done
}

// finish waits for the tasks that are running now, and prints all losses.
func (l *losses) finish(timeout time.Duration) {
	l.mutex.Lock()
	tasks := l.awaited
	l.mutex.Unlock()
	deadline := time.Now().Add(timeout)
	for _, task := range tasks {
		select {
		case <-task.done:
		case <-time.After(time.Until(deadline)):
		}
		// After the deadline both channels can be ready, and select picks either.
		select {
		case <-task.done:
		default:
			l.add(task.kind, "still waiting after "+timeout.String())
		}
	}
	l.mutex.Lock()
	defer l.mutex.Unlock()
	for kind, examples := range l.examples {
		fmt.Printf("lost %s\t%d times, first %q\n", kind, len(examples), examples[0])
	}
}
