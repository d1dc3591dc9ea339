// Package embed replaces etcd's package of the same name in Kubernetes' storage tests. Instead of running etcd in the
// test process, it starts the program in REEVE_BIN.
//
// It has only the items that those tests use, so a test that needs another setting fails to compile.
package embed

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"net/url"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/transport"
	"go.uber.org/zap"
)

// Config holds the server's settings. A zero value selects the server's default.
type Config struct {
	Name                        string
	Dir                         string
	InitialCluster              string
	ListenPeerUrls              []url.URL
	AdvertisePeerUrls           []url.URL
	ListenClientUrls            []url.URL
	AdvertiseClientUrls         []url.URL
	ClientTLSInfo               transport.TLSInfo
	QuotaBackendBytes           int64
	UnsafeNoFsync               bool
	WatchProgressNotifyInterval time.Duration
	// ZapLoggerBuilder receives the server's log if the server exits unexpectedly.
	ZapLoggerBuilder *zap.Logger
}

// NewConfig returns the default settings.
func NewConfig() *Config {
	return &Config{Name: "default", ZapLoggerBuilder: zap.NewNop()}
}

// NewZapLoggerBuilder returns the value for Config.ZapLoggerBuilder.
func NewZapLoggerBuilder(logger *zap.Logger) *zap.Logger {
	return logger
}

// InitialClusterFromName returns the member list of a single-member cluster.
func (config *Config) InitialClusterFromName(name string) string {
	return name + "=" + config.AdvertisePeerUrls[0].String()
}

func (config *Config) flags() []string {
	flags := []string{
		"--name=" + config.Name,
		"--data-dir=" + config.Dir,
		"--initial-cluster=" + config.InitialCluster,
		"--listen-peer-urls=" + strings.Join(urlStrings(config.ListenPeerUrls), ","),
		"--initial-advertise-peer-urls=" + strings.Join(urlStrings(config.AdvertisePeerUrls), ","),
		"--listen-client-urls=" + strings.Join(urlStrings(config.ListenClientUrls), ","),
		"--advertise-client-urls=" + strings.Join(urlStrings(config.AdvertiseClientUrls), ","),
		fmt.Sprint("--quota-backend-bytes=", config.QuotaBackendBytes),
		fmt.Sprint("--unsafe-no-fsync=", config.UnsafeNoFsync),
	}
	if interval := config.WatchProgressNotifyInterval; interval != 0 {
		flags = append(flags, "--watch-progress-notify-interval="+interval.String())
	}
	return flags
}

func urlStrings(urls []url.URL) []string {
	var texts []string
	for _, address := range urls {
		texts = append(texts, address.String())
	}
	return texts
}

// Etcd is a running server.
type Etcd struct {
	Server *Server
}

// Server is the server's process.
type Server struct {
	clientURLs []string
	command    *exec.Cmd
	ready      chan struct{}
	exited     chan struct{}
	failure    chan error
}

// StartEtcd starts the server and waits until it is ready.
func StartEtcd(config *Config) (*Etcd, error) {
	if !config.ClientTLSInfo.Empty() {
		return nil, errors.New("ClientTLSInfo is not supported")
	}
	command := exec.Command(os.Getenv("REEVE_BIN"), config.flags()...)
	log, err := command.StderrPipe()
	if err != nil {
		return nil, err
	}
	if err := command.Start(); err != nil {
		return nil, fmt.Errorf("failed to start REEVE_BIN: %w", err)
	}
	server := &Server{
		clientURLs: urlStrings(config.AdvertiseClientUrls),
		command:    command,
		ready:      make(chan struct{}),
		exited:     make(chan struct{}),
		failure:    make(chan error, 1),
	}
	go server.supervise(log, config.ZapLoggerBuilder)
	select {
	case <-server.ready:
		// The runner counts these lines, to check that the tests use the server.
		fmt.Fprintln(os.Stderr, "started REEVE_BIN")
		return &Etcd{Server: server}, nil
	case <-server.exited:
		return nil, errors.New("the server exited before it was ready")
	}
}

// supervise reads the server's log until the server exits. Any exit that Stop did not cause is a failure.
func (server *Server) supervise(stderr io.Reader, logger *zap.Logger) {
	defer close(server.exited)
	defer close(server.failure)
	var log strings.Builder
	isReady := false
	for lines := bufio.NewScanner(stderr); lines.Scan(); {
		log.WriteString(lines.Text() + "\n")
		if !isReady && strings.Contains(lines.Text(), `"ready to serve client requests"`) {
			isReady = true
			close(server.ready)
		}
	}
	err := server.command.Wait()
	if server.command.ProcessState.Sys().(syscall.WaitStatus).Signal() != syscall.SIGKILL {
		logger.Error(log.String())
		server.failure <- fmt.Errorf("the server exited unexpectedly: %v", err)
	}
}

// ReadyNotify returns a channel that is closed when the server is ready.
func (server *Server) ReadyNotify() <-chan struct{} { return server.ready }

// Cluster returns the server itself, because it is the only member.
func (server *Server) Cluster() *Server { return server }

// ClientURLs returns the advertised client URLs.
func (server *Server) ClientURLs() []string { return server.clientURLs }

// Stop kills the server and waits until it has exited.
func (server *Server) Stop() {
	// Kill fails only if the server has already exited, which supervise reports.
	_ = server.command.Process.Kill()
	<-server.exited
}

// Close stops the server.
func (etcd *Etcd) Close() { etcd.Server.Stop() }

// Err returns a channel that receives an error if the server exits unexpectedly, and is closed when the server has exited.
func (etcd *Etcd) Err() <-chan error { return etcd.Server.failure }
