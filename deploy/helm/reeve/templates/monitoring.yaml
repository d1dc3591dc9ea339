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
spec: {{ .Files.Get "files/alerts.yml" | replace "job=\"reeve\"" (printf "job=%q" $job) | fromYaml | toJson }}
{{- end }}
