{{- $job := printf "%s/%s" .Release.Namespace (include "reeve.name" .) -}}
{{- if .Values.monitoring.serviceMonitor }}
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ include "reeve.name" . }}
  labels: {{ merge (include "reeve.labels" . | fromYaml) .Values.monitoring.labels | toJson }}
spec:
  selector:
    matchLabels: {{- include "reeve.selector" . | nindent 6 }}
  endpoints:
    - port: metrics
      relabelings:
        - { targetLabel: job, replacement: {{ quote $job }} }
{{- end }}
{{- if .Values.monitoring.alerts }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ include "reeve.name" . }}
  labels: {{ merge (include "reeve.labels" . | fromYaml) .Values.monitoring.labels | toJson }}
spec:
  groups:
    {{- range (.Files.Get "files/alerts.yml" | replace "job=\"reeve\"" (printf "job=%q" $job) | fromYaml).groups }}
    - {{ toJson . }}
    {{- end }}
    # A Pending pod has no address, so Prometheus has no target for it, and the alerts on `up` cannot fire.
    {{- $running := printf "(sum(up{job=%q}) or vector(0))" $job }}
    - name: reeve-pods
      rules:
        - alert: ReevePodMissing
          expr: {{ printf "(count(up{job=%q}) or vector(0)) < %d" $job (int .Values.replicas) | quote }}
          for: 10m
          labels: { severity: ticket, job: {{ quote $job }} }
          annotations:
            summary: A member's pod is Pending or does not exist.
            runbook: docs/operating/kubernetes.md#repair-a-broken-pod
        - alert: ReeveTooFewPods
          expr: {{ printf "%s * 2 <= %d" $running (int .Values.replicas) | quote }}
          for: 5m
          labels: { severity: page, job: {{ quote $job }} }
          annotations:
            summary: At most half of the members' pods are running. The cluster has no quorum and cannot accept writes.
            runbook: docs/operating/kubernetes.md#quorum-loss
{{- end }}
