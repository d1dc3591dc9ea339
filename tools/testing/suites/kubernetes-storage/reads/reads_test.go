// Package reads measures consistent GETs from the API server's watch cache. REEVE_BIN and ETCD_BIN name the servers.
package reads

import (
	"os"
	"slices"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apiserver/pkg/apis/example"
	"k8s.io/apiserver/pkg/storage"
	cachertesting "k8s.io/apiserver/pkg/storage/cacher/testing"
	"k8s.io/apiserver/pkg/storage/cacher/testing/setup"
)

func BenchmarkConsistentGet(b *testing.B) {
	cachertesting.ForceRequestWatchProgressSupport(b)
	for _, variable := range []string{"ETCD_BIN", "REEVE_BIN"} {
		program := os.Getenv(variable)
		b.Run(variable, func(b *testing.B) {
			b.Setenv("REEVE_BIN", program)
			getQuietPod(b)
		})
	}
}

// getQuietPod reports the median latency of a GET that follows a write to another resource.
func getQuietPod(b *testing.B) {
	ctx, pods, server, terminate := setup.SetupWithEtcdServer(b)
	defer terminate()
	const key = "/pods/default/quiet"
	pod := &example.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "quiet"}}
	if err := pods.Create(ctx, key, pod, &example.Pod{}, 0); err != nil {
		b.Fatal(err)
	}
	var latencies []time.Duration
	for b.Loop() {
		if _, err := server.V3Client.KV.Put(ctx, "/registry/configmaps/default/busy", "value"); err != nil {
			b.Fatal(err)
		}
		start := time.Now()
		if err := pods.Get(ctx, key, storage.GetOptions{}, &example.Pod{}); err != nil {
			b.Fatal(err)
		}
		latencies = append(latencies, time.Since(start))
	}
	slices.Sort(latencies)
	b.ReportMetric(latencies[len(latencies)/2].Seconds()*1e3, "median-ms")
}
