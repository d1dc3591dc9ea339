// Clientv3-session uses what etcd's own client for Go offers against one server: keys, watches, leases, and what programs
// build from them. Each step checks what comes back and says so; a failure panics.
//
//	clientv3-session [-cacert FILE] [-root PASSWORD] [-crowd CLIENTS] ENDPOINT...
//
// With -root everybody has to log in: the user root is made with this password, authorization is switched on, and off again
// at the end. With -crowd it runs only the check in crowd.go.
package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"flag"
	"fmt"
	"os"
	"reflect"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
)

// The timeout for all steps together.
const timeout = 60 * time.Second

var steps = []struct {
	name string
	run  func(context.Context, *clientv3.Client)
}{
	{"keys", keys},
	{"transactions", transactions},
	{"watch", watch},
	{"leases", leases},
	{"compaction", compaction},
	{"status and members", status},
	{"mutex", mutex},
	{"election", election},
	{"transactional memory", transactionalMemory},
	{"queues", queues},
	{"barriers", barriers},
	{"lock of readers and writers", readersAndWriters},
	{"namespace", namespaces},
	{"mirror", mirrors},
	{"endpoints of a service", serviceEndpoints},
	{"registration of workers", workers},
	{"watched configuration", configuration},
}

func main() {
	authority := flag.String("cacert", "", "the server speaks TLS, with a certificate of this authority")
	password := flag.String("root", "", "everybody has to log in; the password of root")
	crowdSize := flag.Int("crowd", 0, "check that this many clients survive a restart")
	flag.Parse()
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()

	config := clientv3.Config{
		Endpoints:   flag.Args(),
		DialTimeout: timeout,
		Logger:      zap.NewNop(),
	}
	if *authority != "" {
		config.TLS = &tls.Config{RootCAs: x509.NewCertPool()}
		pem := must(os.ReadFile(*authority))
		same(config.TLS.RootCAs.AppendCertsFromPEM(pem), true, "the authority's certificate is read")
	}
	client := must(clientv3.New(config))
	if *password != "" {
		client = logIn(ctx, client, config, *password)
	}
	if *crowdSize > 0 {
		ctx, cancel := context.WithTimeout(context.Background(), 4*timeout)
		defer cancel()
		config.Username, config.Password = client.Username, client.Password
		crowd(ctx, config, *crowdSize)
		fmt.Println("ok")
		return
	}
	// What an earlier session has left.
	must(client.Delete(ctx, "go/", clientv3.WithPrefix()))
	for _, step := range steps {
		begin := time.Now()
		step.run(ctx, client)
		fmt.Printf("%s (%d ms)\n", step.name, time.Since(begin).Milliseconds())
	}
	if *password != "" {
		must(client.AuthDisable(ctx))
	}
	succeeds(client.Close())
	fmt.Println("ok")
}

// logIn makes the user root, switches authorization on and returns root's client.
func logIn(ctx context.Context, client *clientv3.Client, config clientv3.Config, password string) *clientv3.Client {
	must(client.UserAdd(ctx, "root", password))
	must(client.RoleAdd(ctx, "root"))
	must(client.UserGrantRole(ctx, "root", "root"))
	must(client.AuthEnable(ctx))
	_, err := client.Get(ctx, "go/a")
	same(err != nil, true, "who has not logged in may not read")
	succeeds(client.Close())

	config.Username, config.Password = "root", "wrong"
	_, err = clientv3.New(config)
	same(fmt.Sprint(err), "etcdserver: authentication failed, invalid user ID or password", "with a wrong password")
	config.Password = password
	return must(clientv3.New(config))
}

// must returns the value of a call that has to succeed.
func must[T any](value T, err error) T {
	succeeds(err)
	return value
}

func succeeds(err error) {
	if err != nil {
		panic(err)
	}
}

// same panics if the two differ.
func same[T any](actual, expected T, what string) {
	if !reflect.DeepEqual(actual, expected) {
		panic(fmt.Sprintf("%s: %v, not %v", what, actual, expected))
	}
}

// next waits for something from a channel.
func next[T any](ctx context.Context, from <-chan T, what string) T {
	select {
	case value, open := <-from:
		same(open, true, what+" goes on")
		return value
	case <-ctx.Done():
		panic(what + " shows nothing")
	}
}
