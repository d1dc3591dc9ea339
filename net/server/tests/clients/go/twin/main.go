// Clientv3-twin runs ordinary clients against a cluster during one disturbance, and prints what they lose.
//
//	clientv3-twin [-cacert FILE] [-root PASSWORD] [-leader INDEX] [-settle DURATION] URL...
//
// The first URL is that of the member to be disturbed. The program prints "ready" once the clients are running, and then reads
// commands from stdin: "drop" (the clients' packets are lost), "pause" (they stop reading), "heal" and "defragment". At the end of
// stdin, it waits for the clients to catch up, and prints a line for each kind of loss: "lost KIND<tab>COUNT and an example".
package main

import (
	"bufio"
	"context"
	"crypto/tls"
	"crypto/x509"
	"flag"
	"fmt"
	"os"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
)

// The context of everything that lasts until the process exits.
var forever = context.Background()

// A run is the state that all clients share.
type run struct {
	config clientv3.Config
	// The prefix of the keys of this run. Earlier runs may have used the same cluster.
	prefix string
	link   link
	losses losses
	// Closed after the first compaction, just before the disturbance.
	compacted chan struct{}
}

func main() {
	caFile := flag.String("cacert", "", "the CA of the members' certificates")
	password := flag.String("root", "", "enable authentication, with this password for root")
	leader := flag.Int("leader", 0, "the index of the member that must lead at the start")
	settle := flag.Duration("settle", 30*time.Second, "the time that clients get to catch up at the end")
	flag.Parse()
	urls := flag.Args()
	r := &run{
		config:    clientv3.Config{Endpoints: urls, DialTimeout: requestTimeout, Logger: zap.NewNop()},
		prefix:    fmt.Sprintf("%d/", time.Now().UnixNano()),
		compacted: make(chan struct{}),
	}
	if *caFile != "" {
		r.config.TLS = &tls.Config{RootCAs: x509.NewCertPool(), ServerName: "127.0.0.1"}
		r.config.TLS.RootCAs.AppendCertsFromPEM(must(os.ReadFile(*caFile)))
	}
	if *password != "" {
		r.config.Username, r.config.Password = "root", *password
	}

	operator := r.newOperator()
	operator.prepare(*leader)
	var starting sync.WaitGroup
	starting.Go(func() { r.startClients("pinned client", urls[:1]) })
	if len(urls) > 1 {
		starting.Go(func() { r.startClients("client of another member", urls[len(urls)-1:]) })
		starting.Go(func() { r.startClients("balanced client", urls) })
		r.startProbes("another member", urls[len(urls)-1])
	}
	starting.Wait()
	r.startProbes("member", urls[0])
	r.startGatewayClients(urls[0], operator.token())
	operator.startTraffic()
	fmt.Println("ready")

	for commands := bufio.NewScanner(os.Stdin); commands.Scan(); {
		if commands.Text() == "defragment" {
			_, err := operator.members[0].Defragment(forever, urls[0])
			r.losses.addError("operator: defragmentation", err)
		} else {
			r.link.set(linkState(commands.Text()))
		}
	}
	operator.writeLastEvents()
	r.losses.finish(*settle)
}

// must returns the result of a step that precedes the disturbance and cannot time out.
func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

// retry repeats a step that is not under test until it succeeds, because a busy host can cause an election at any time.
func retry[T any](step func(context.Context) (T, error)) T {
	for deadline := time.Now().Add(100 * time.Second); ; time.Sleep(200 * time.Millisecond) {
		ctx, cancel := context.WithTimeout(forever, requestTimeout)
		value, err := step(ctx)
		cancel()
		if err == nil || time.Now().After(deadline) {
			return must(value, err)
		}
		fmt.Fprintln(os.Stderr, "retrying:", err)
	}
}

func connect(config clientv3.Config) *clientv3.Client {
	return retry(func(context.Context) (*clientv3.Client, error) { return clientv3.New(config) })
}
