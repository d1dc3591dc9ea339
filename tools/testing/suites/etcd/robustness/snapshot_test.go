package robustness

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"go.etcd.io/etcd/tests/v3/framework/e2e"
	"go.etcd.io/etcd/tests/v3/robustness/failpoint"
	"go.etcd.io/etcd/tests/v3/robustness/identity"
	"go.etcd.io/etcd/tests/v3/robustness/report"
	"go.uber.org/zap"
)

const (
	// How long a reconnected member may take to receive its snapshot.
	snapshotTimeout = 20 * time.Second
	pollInterval    = 100 * time.Millisecond
	// The framework ends the partition when etcd would have truncated its log, after --snapshot-count plus
	// --snapshot-catchup-entries entries. Reeve truncates at the older of two checkpoints, which it writes in the background, so
	// the partition must last for this many times --snapshot-count.
	lagFactor = 3
)

// snapshotTransfer wraps failpoint.BlackholeUntilSnapshot, which passes whether or not a snapshot is sent. The wrapper fails unless
// a member receives a snapshot.
type snapshotTransfer struct {
	failpoint.Failpoint
}

// Name differs from the name of the wrapped failpoint, which the framework also uses for a short partition.
func (snapshotTransfer) Name() string {
	return "blackholeUntilSnapshot"
}

func (wrapper snapshotTransfer) Inject(ctx context.Context, t *testing.T, logger *zap.Logger, cluster *e2e.EtcdProcessCluster, start time.Time, ids identity.Provider) ([]report.ClientReport, error) {
	before, err := snapshotsReceived(cluster)
	if err != nil {
		return nil, err
	}
	// This setting only determines when the partition ends. The members are already running.
	config := *cluster.Cfg
	config.ServerConfig.SnapshotCount *= lagFactor
	clients, err := wrapper.Failpoint.Inject(ctx, t, logger, &e2e.EtcdProcessCluster{Cfg: &config, Procs: cluster.Procs}, start, ids)
	if err != nil {
		return nil, err
	}
	for end := time.Now().Add(snapshotTimeout); time.Now().Before(end); time.Sleep(pollInterval) {
		after, err := snapshotsReceived(cluster)
		if err != nil {
			return nil, err
		}
		if after > before {
			t.Logf("snapshots received after the partition: %d", after-before)
			return clients, nil
		}
	}
	return nil, errors.New("no member received a snapshot after the partition")
}

// snapshotsReceived returns the total for all members.
func snapshotsReceived(cluster *e2e.EtcdProcessCluster) (int, error) {
	total := 0
	for _, endpoint := range cluster.EndpointsHTTP() {
		metrics, err := e2e.GetMetrics(endpoint + "/metrics")
		if err != nil {
			return 0, fmt.Errorf("failed to read the metrics of %s: %w", endpoint, err)
		}
		for _, sample := range metrics["etcd_network_snapshot_receive_success"].GetMetric() {
			total += int(sample.GetCounter().GetValue())
		}
	}
	return total, nil
}
