{{- if .Values.backup.enabled -}}
{{- $backup := .Values.backup -}}
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ include "reeve.name" . }}-backup
  labels: {{- include "reeve.labels" . | nindent 4 }}
spec:
  schedule: {{ quote $backup.schedule }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      template:
        spec:
          {{- include "reeve.pod" . | nindent 10 }}
          restartPolicy: OnFailure
          containers:
            - name: backup
              {{- include "reeve.container" . | nindent 14 }}
              command:
                - reevectl
                - backup
                - --keep={{ int $backup.keep }}
                {{- range .Values.adoptBackups }}
                - {{ printf "--adopt=%s" . | quote }}
                {{- end }}
                {{- if $backup.destination }}
                - --work-dir=/var/backups/reeve
                {{- end }}
                - {{ $backup.destination | default "/var/backups/reeve" | quote }}
              {{- with $backup.envSecret }}
              envFrom:
                - secretRef: { name: {{ quote . }} }
              {{- end }}
              env:
                {{- include "reeve.clientEnv" . | nindent 16 }}
                - { name: ETCDCTL_ENDPOINTS, value: {{ include "reeve.endpoints" . | quote }} }
              resources: {{ .Values.jobResources | default dict | toJson }}
              volumeMounts:
                - { name: backups, mountPath: /var/backups/reeve }
                {{- include "reeve.tlsMount" . | nindent 16 }}
          volumes:
            {{- if $backup.existingClaim }}
            - { name: backups, persistentVolumeClaim: { claimName: {{ quote $backup.existingClaim }} } }
            {{- else if $backup.destination }}
            - { name: backups, emptyDir: {} }
            {{- else }}
            {{- fail "backup.enabled needs backup.destination or backup.existingClaim" }}
            {{- end }}
            {{- include "reeve.tlsVolume" . | nindent 12 }}
{{- end }}
