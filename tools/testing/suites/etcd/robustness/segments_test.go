package robustness

import (
	"bytes"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.etcd.io/etcd/tests/v3/framework/e2e"
)

// A complete segment is released only after further checkpoints, which take longer than this.
const segmentPollInterval = 5 * time.Millisecond

// segmentCopies keeps the WAL segments that members release during a scenario, because the validators need the whole Raft log.
type segmentCopies struct {
	// Waits for the copying to end.
	stop func()
	// The path of the copy, by the path of the original.
	paths map[string]string
}

// copySegments copies each segment of the cluster's members as soon as the next one is in use.
func copySegments(t *testing.T, cluster *e2e.EtcdProcessCluster) *segmentCopies {
	var dataDirectories []string
	for _, member := range cluster.Procs {
		dataDirectories = append(dataDirectories, member.Config().DataDirPath)
	}
	stopping, stopped := make(chan struct{}), make(chan struct{})
	copies := &segmentCopies{paths: map[string]string{}, stop: sync.OnceFunc(func() {
		close(stopping)
		<-stopped
	})}
	directory := t.TempDir()
	t.Cleanup(copies.stop)
	go func() {
		defer close(stopped)
		for {
			select {
			case <-stopping:
				return
			case <-time.After(segmentPollInterval):
			}
			for _, dataDirectory := range dataDirectories {
				segments, _ := filepath.Glob(segmentPattern(dataDirectory))
				for next := 1; next < len(segments); next++ {
					if hasGroups(segments[next]) {
						copies.add(segments[next-1], directory)
					}
				}
			}
		}
	}()
	return copies
}

// hasGroups reports whether a segment's second block has the ID from its identity block (engine/src/wal/format.rs).
func hasGroups(segment string) bool {
	const identityID, firstGroupID, idBytes = 48, 4096 + 8, 8
	file, err := os.Open(segment)
	if err != nil {
		return false
	}
	defer file.Close()
	start := make([]byte, firstGroupID+idBytes)
	_, err = file.ReadAt(start, 0)
	return err == nil && bytes.Equal(start[identityID:identityID+idBytes], start[firstGroupID:])
}

// add ignores errors, because the segment may just have been released. The framework rejects a log with a gap.
func (copies *segmentCopies) add(segment, directory string) {
	if _, isCopied := copies.paths[segment]; isCopied {
		return
	}
	contents, err := os.ReadFile(segment)
	if err != nil {
		return
	}
	file, err := os.CreateTemp(directory, "")
	if err != nil {
		return
	}
	defer file.Close()
	if _, err := file.Write(contents); err == nil {
		copies.paths[segment] = file.Name()
	}
}

// of returns all segments of a stopped member in order: the files that remain, and the copies of the others.
func (copies *segmentCopies) of(t *testing.T, dataDirectory string) []string {
	copies.stop()
	paths := maps.Clone(copies.paths)
	maps.DeleteFunc(paths, func(original, _ string) bool {
		return filepath.Dir(original) != filepath.Dir(segmentPattern(dataDirectory))
	})
	remaining, err := filepath.Glob(segmentPattern(dataDirectory))
	require.NoError(t, err)
	for _, segment := range remaining {
		paths[segment] = segment
	}
	var segments []string
	for _, original := range slices.Sorted(maps.Keys(paths)) {
		segments = append(segments, paths[original])
	}
	return segments
}

func segmentPattern(dataDirectory string) string {
	return filepath.Join(dataDirectory, "member/wal/*.wal")
}
