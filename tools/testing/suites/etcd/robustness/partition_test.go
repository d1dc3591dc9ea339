package robustness

import (
	"context"
	"errors"
	"fmt"
	"math/rand"
	"os"
	"strconv"
	"strings"
	"testing"
	"time"

	"go.etcd.io/etcd/tests/v3/framework/e2e"
	"go.etcd.io/etcd/tests/v3/robustness/failpoint"
	"go.etcd.io/etcd/tests/v3/robustness/identity"
	"go.etcd.io/etcd/tests/v3/robustness/report"
	"go.uber.org/zap"
	"golang.org/x/sys/unix"
)

// Much shorter than the time that a member waits before it opens a reverse link.
const disconnectInterval = 10 * time.Millisecond

// partition replaces the framework's blackhole failpoints. They drop only the traffic of the connections that a member has accepted,
// but Reeve can also receive over those that it has dialed (reverse links). So this failpoint keeps closing those too.
type partition struct {
	failpoint.Failpoint
	untilSnapshot bool
}

func (p partition) Inject(ctx context.Context, t *testing.T, _ *zap.Logger, cluster *e2e.EtcdProcessCluster, _ time.Time, _ identity.Provider) ([]report.ClientReport, error) {
	member := cluster.Procs[rand.Intn(len(cluster.Procs))]
	peerPorts := map[string]bool{}
	for _, peer := range cluster.Procs {
		peerPorts[peer.Config().PeerURL.Port()] = true
	}
	pid := member.Logs().(interface{ Pid() int }).Pid()
	ended := make(chan error, 1)
	go func() { ended <- failpoint.Blackhole(ctx, t, member, cluster, p.untilSnapshot) }()
	total := 0
	for {
		closed, err := closeConnections(pid, peerPorts)
		if err != nil {
			return nil, errors.Join(err, <-ended)
		}
		total += closed
		select {
		case err := <-ended:
			if err == nil && total == 0 && !peersOpenedReverseLinks(cluster, member) {
				err = errors.New("found no connection that the member has dialed")
			}
			return nil, err
		case <-time.After(disconnectInterval):
		}
	}
}

// peersOpenedReverseLinks reports whether the member may have only accepted connections, all of which the framework blocks. That
// happens if it starts first: the framework's proxy leaves a connection unanswered if its target is not listening yet.
func peersOpenedReverseLinks(cluster *e2e.EtcdProcessCluster, member e2e.EtcdProcess) bool {
	for _, peer := range cluster.Procs {
		log := strings.Join(peer.Logs().Lines(), "")
		if peer != member && !strings.Contains(log, "receiving over a connection that this member opened") {
			return false
		}
	}
	return true
}

// closeConnections shuts down the connections of a process to the given remote ports, and returns their number.
func closeConnections(pid int, ports map[string]bool) (int, error) {
	process, err := unix.PidfdOpen(pid, 0)
	if err != nil {
		return 0, fmt.Errorf("failed to open process %d: %w", pid, err)
	}
	defer unix.Close(process)
	entries, err := os.ReadDir(fmt.Sprintf("/proc/%d/fd", pid))
	if err != nil {
		return 0, err
	}
	closed := 0
	for _, entry := range entries {
		number, err := strconv.Atoi(entry.Name())
		if err != nil {
			return closed, err
		}
		socket, err := unix.PidfdGetfd(process, number, 0)
		if errors.Is(err, unix.EBADF) {
			// The process has closed it since the listing.
			continue
		} else if err != nil {
			return closed, fmt.Errorf("failed to duplicate a descriptor of process %d: %w", pid, err)
		}
		if ports[remotePort(socket)] && unix.Shutdown(socket, unix.SHUT_RDWR) == nil {
			closed++
		}
		unix.Close(socket)
	}
	return closed, nil
}

// remotePort returns "" unless the descriptor is a connected IP socket.
func remotePort(socket int) string {
	address, _ := unix.Getpeername(socket)
	switch address := address.(type) {
	case *unix.SockaddrInet4:
		return strconv.Itoa(address.Port)
	case *unix.SockaddrInet6:
		return strconv.Itoa(address.Port)
	}
	return ""
}
