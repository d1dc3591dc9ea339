package robustness

import (
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"testing"

	"github.com/anishathalye/porcupine"
	"github.com/stretchr/testify/require"
	"go.etcd.io/etcd/server/v3/storage/datadir"
	"go.etcd.io/etcd/server/v3/storage/wal"
	"go.etcd.io/etcd/tests/v3/framework/e2e"
	"go.etcd.io/etcd/tests/v3/robustness/model"
	"go.etcd.io/etcd/tests/v3/robustness/report"
	"go.etcd.io/raft/v3/raftpb"
	"go.uber.org/zap"
	"google.golang.org/protobuf/encoding/protodelim"
)

// persistedRequests returns the requests in the Raft log of a stopped cluster. It converts each member's WAL to etcd's format, and
// the framework merges them. The merge fails if an index is missing from all members, or if the members disagree.
func persistedRequests(t *testing.T, logger *zap.Logger, cluster *e2e.EtcdProcessCluster, copies *segmentCopies) []model.EtcdRequest {
	var directories []string
	for _, member := range cluster.Procs {
		directory := t.TempDir()
		converted, err := wal.Create(logger, datadir.ToWALDir(directory), nil)
		require.NoError(t, err)
		require.NoError(t, converted.Save(&raftpb.HardState{}, walEntries(t, copies.of(t, member.Config().DataDirPath))))
		require.NoError(t, converted.Close())
		directories = append(directories, directory)
	}
	requests, err := report.PersistedRequests(logger, directories)
	require.NoError(t, err)
	require.NotEmpty(t, requests, "without persisted requests, the framework would skip its watch checks")
	return requests
}

// walEntries reads a member's WAL segments with the program in WAL_TO_ETCD_BIN (tools/utl/examples/wal_to_etcd.rs).
func walEntries(t *testing.T, segments []string) []*raftpb.Entry {
	command := exec.Command(os.Getenv("WAL_TO_ETCD_BIN"), segments...)
	command.Stderr = t.Output()
	output, err := command.Output()
	require.NoError(t, err)
	var entries []*raftpb.Entry
	for messages := bytes.NewReader(output); messages.Len() > 0; {
		entry := &raftpb.Entry{}
		require.NoError(t, protodelim.UnmarshalFrom(messages, entry))
		entries = append(entries, entry)
	}
	require.NotEmpty(t, entries, "no WAL entries in %s", segments)
	return entries
}

// withoutLostWrites removes the failed writes that are not in the Raft log, and so must not have had any effect. The framework does
// this only for writes with a unique operation. Every other failed write doubles the states that its linearizability check explores,
// which can take minutes after a partition.
func withoutLostWrites(clients []report.ClientReport, persisted []model.EtcdRequest) []report.ClientReport {
	isPersisted := map[string]bool{}
	for _, request := range persisted {
		isPersisted[describeWrite(request)] = true
	}
	isLost := func(operation porcupine.Operation) bool {
		request, response := operation.Input.(model.EtcdRequest), operation.Output.(model.MaybeEtcdResponse)
		return response.Error != "" && !request.IsRead() && !isPersisted[describeWrite(request)]
	}
	clients = slices.Clone(clients)
	for index := range clients {
		clients[index].KeyValue = slices.DeleteFunc(slices.Clone(clients[index].KeyValue), isLost)
	}
	return clients
}

// describeWrite returns the same text for a write in a client's history and for its entry in the Raft log.
func describeWrite(request model.EtcdRequest) string {
	if request.Type != model.Txn {
		return fmt.Sprint(request.Type, request.LeaseGrant, request.LeaseRevoke, request.Compact)
	}
	text := fmt.Sprint(request.Txn.Conditions)
	for _, operation := range request.Txn.AllOperations() {
		text += fmt.Sprintln(operation.Type, operation.Put.Key, operation.Put.Value, operation.Delete.Key)
	}
	return text
}
