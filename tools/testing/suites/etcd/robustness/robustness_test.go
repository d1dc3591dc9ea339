// Package robustness runs the scenarios, traffic, failpoints and validators of etcd's robustness framework against Reeve.
//
// etcd's own entry point cannot be used: it skips most scenarios unless the server was built with gofail, and it reads the
// persisted requests from etcd's WAL.
package robustness

import (
	"context"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"go.etcd.io/etcd/tests/v3/framework/e2e"
	"go.etcd.io/etcd/tests/v3/robustness/client"
	"go.etcd.io/etcd/tests/v3/robustness/failpoint"
	"go.etcd.io/etcd/tests/v3/robustness/identity"
	"go.etcd.io/etcd/tests/v3/robustness/model"
	"go.etcd.io/etcd/tests/v3/robustness/report"
	"go.etcd.io/etcd/tests/v3/robustness/scenarios"
	"go.etcd.io/etcd/tests/v3/robustness/traffic"
	"go.etcd.io/etcd/tests/v3/robustness/validate"
	"go.uber.org/zap"
	"go.uber.org/zap/zaptest"
	"golang.org/x/sync/errgroup"
)

const (
	// How long traffic runs before and after the failpoint.
	steadyPeriod         = time.Second
	linearizationTimeout = 5 * time.Minute
)

// The framework's failpoints that act on a cluster from outside, other than killing a member. They need peers.
var clusterFailpoints = []failpoint.Failpoint{
	failpoint.BlackholePeerNetwork,
	failpoint.DelayPeerNetwork,
	failpoint.DropPeerNetwork,
	failpoint.MemberReplace,
	failpoint.BlackholeUntilSnapshot,
}

func TestMain(m *testing.M) {
	e2e.InitFlags()
	os.Exit(m.Run())
}

// TestExploratory runs every exploratory scenario with every failpoint that does not need gofail. etcd picks one at random.
func TestExploratory(t *testing.T) {
	for _, scenario := range scenarios.Exploratory(t) {
		scenario.Failpoint = failpoint.KillFailpoint
		runScenario(t, scenario)
		if scenario.Cluster.ClusterSize == 1 {
			continue
		}
		for _, scenario.Failpoint = range clusterFailpoints {
			if scenario.Failpoint == failpoint.BlackholeUntilSnapshot {
				// Of the values that the framework picks at random, only these allow this failpoint.
				scenario.Cluster.ServerConfig.SnapshotCount = 50
				scenario.Cluster.ServerConfig.SnapshotCatchUpEntries = 100
			}
			runScenario(t, scenario)
		}
	}
}

// TestRegression runs the scenarios that reproduce past etcd bugs. A kill replaces each gofail failpoint.
func TestRegression(t *testing.T) {
	for _, scenario := range scenarios.Regression(t) {
		if scenario.Cluster.GoFailEnabled {
			scenario.Failpoint = failpoint.KillFailpoint
		}
		runScenario(t, scenario)
	}
}

func runScenario(t *testing.T, scenario scenarios.TestScenario) {
	if scenario.Failpoint == failpoint.BlackholeUntilSnapshot {
		scenario.Failpoint = snapshotTransfer{partition{Failpoint: scenario.Failpoint, untilSnapshot: true}}
	} else {
		// The validators need the whole Raft log, and Reeve's short WAL segments would be released within a scenario.
		scenario.Cluster.ServerConfig.SnapshotCatchUpEntries = 1_000_000
	}
	if scenario.Failpoint == failpoint.BlackholePeerNetwork {
		scenario.Failpoint = partition{Failpoint: scenario.Failpoint}
	}
	t.Run(scenario.Name+"/"+scenario.Failpoint.Name(), func(t *testing.T) {
		logger := zaptest.NewLogger(t)
		scenario.Cluster.Logger = logger
		scenario.Cluster.GoFailEnabled = false
		cluster, err := e2e.NewEtcdProcessCluster(t.Context(), t, e2e.WithConfig(&scenario.Cluster))
		require.NoError(t, err)
		var clients []report.ClientReport
		defer func() {
			killAll(t, cluster)
			if t.Failed() {
				saveReport(t, logger, scenario, cluster, clients)
			}
		}()
		require.NoError(t, failpoint.Validate(cluster, scenario.Failpoint, scenario.Profile))

		copies := copySegments(t, cluster)
		clients = record(t, logger, scenario, cluster)
		assert.NoError(t, client.CheckEndOfTestHashKV(t.Context(), cluster))
		for _, member := range cluster.Procs {
			assert.True(t, member.IsRunning(), "%s has exited", member.Config().Name)
		}
		killAll(t, cluster)
		checkHistory(t, logger, scenario, persistedRequests(t, logger, cluster, copies), clients)
	})
}

// record runs the traffic, the watches and the failpoint, and returns what the clients observed.
func record(t *testing.T, logger *zap.Logger, scenario scenarios.TestScenario, cluster *e2e.EtcdProcessCluster) []report.ClientReport {
	start, ids := time.Now(), identity.NewIDProvider()
	clients := client.NewSet(ids, start)
	defer clients.Close()
	// SimulateTraffic reads the reports of its clients while these watches are still running.
	watchers := client.NewSet(ids, start)
	defer watchers.Close()
	injected, lastRevision := make(chan report.FailpointInjection, 1), make(chan int64, 1)
	var failpointClients []report.ClientReport

	ctx, cancel := context.WithCancel(t.Context())
	background, ctx := errgroup.WithContext(ctx)
	defer func() {
		cancel()
		assert.NoError(t, background.Wait())
	}()
	background.Go(func() error {
		time.Sleep(steadyPeriod)
		injection, err := failpoint.Inject(ctx, t, logger, cluster, scenario.Failpoint, start, ids)
		if err != nil {
			return err
		}
		time.Sleep(steadyPeriod)
		failpointClients = injection.Client
		injected <- injection.FailpointInjection
		return nil
	})
	background.Go(func() error {
		return client.CollectClusterWatchEvents(ctx, client.CollectClusterWatchEventsParam{
			Lg:              logger,
			Endpoints:       cluster.EndpointsGRPC(),
			MaxRevisionChan: lastRevision,
			ClientSet:       watchers,
		})
	})
	// The watches must also end if SimulateTraffic aborts the test.
	defer close(lastRevision)
	operations := traffic.SimulateTraffic(ctx, t, logger, cluster, scenario.Profile, scenario.Traffic, injected, clients)
	lastRevision <- report.OperationsMaxRevision(operations)
	// The deferred function reports the error.
	_ = background.Wait()
	return slices.Concat(operations, watchers.Reports(), failpointClients)
}

// checkHistory runs the framework's validators. The framework counts a skipped validator as passed, so this function does not.
func checkHistory(t *testing.T, logger *zap.Logger, scenario scenarios.TestScenario, persisted []model.EtcdRequest, clients []report.ClientReport) {
	config := validate.Config{ExpectRevisionUnique: scenario.Traffic.ExpectUniqueRevision()}
	result := validate.ValidateAndReturnVisualize(logger, config, withoutLostWrites(clients, persisted), persisted, linearizationTimeout)
	require.NoError(t, result.Error())
	require.Equal(t, validate.Success, result.Linearization.Status, "linearizability was not checked")
	require.Equal(t, validate.Success, result.Watch.Status, "watches were not checked")
	require.Equal(t, validate.Success, result.Serializable.Status, "reads at past revisions were not checked")
	operations, events := 0, 0
	for _, client := range clients {
		operations += len(client.KeyValue)
		events += client.WatchEventCount()
	}
	require.Positive(t, events, "the watches received no events")
	t.Logf("validated %d operations and %d watch events against %d persisted requests", operations, events, len(persisted))
}

// killAll kills the members, because a clean shutdown would write a checkpoint and truncate the WAL.
func killAll(t *testing.T, cluster *e2e.EtcdProcessCluster) {
	for _, member := range cluster.Procs {
		// Kill fails if the member has already exited.
		_ = member.Kill()
	}
	assert.NoError(t, cluster.ConcurrentStop())
}

// saveReport saves the data directories and the clients' histories under RESULTS_DIR.
func saveReport(t *testing.T, logger *zap.Logger, scenario scenarios.TestScenario, cluster *e2e.EtcdProcessCluster, clients []report.ClientReport) {
	directory := filepath.Join(os.Getenv("RESULTS_DIR"), t.Name())
	detail := report.TrafficDetail{ExpectUniqueRevision: scenario.Traffic.ExpectUniqueRevision()}
	saved, err := report.NewTestReport(logger, directory, report.ServerDataPaths(cluster), &detail)
	require.NoError(t, err)
	saved.SetClientReports(clients)
	assert.NoError(t, saved.SaveEtcdData())
}
