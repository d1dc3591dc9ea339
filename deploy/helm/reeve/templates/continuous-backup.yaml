{{- $backup := .Values.continuousBackup | default dict -}}
{{- if $backup.enabled -}}
{{- $labels := merge (dict "app.kubernetes.io/component" "archiver") (include "reeve.selector" . | fromYaml) -}}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ include "reeve.name" . }}-archiver
  labels: {{- include "reeve.labels" . | nindent 4 }}
spec:
  replicas: 1
  {{- if $backup.existingClaim }}
  # The volume may not be attachable to two nodes. A server-side apply cannot change an existing Deployment to Recreate.
  strategy: { type: RollingUpdate, rollingUpdate: { maxSurge: 0, maxUnavailable: 1 } }
  {{- end }}
  selector:
    matchLabels: {{ toJson $labels }}
  template:
    metadata:
      labels: {{ toJson $labels }}
    spec:
      {{- include "reeve.pod" . | nindent 6 }}
      containers:
        - name: archiver
          {{- include "reeve.container" . | nindent 10 }}
          command:
            - reevectl
            - backup
            - --continuous
            - {{ printf "--every=%v" ($backup.snapshotInterval | default "6h") | quote }}
            - {{ printf "--retention=%v" ($backup.retention | default "7d") | quote }}
            {{- range $backup.encryptTo }}
            - {{ printf "--encrypt-to=%s" . | quote }}
            {{- end }}
            {{- range .Values.adoptBackups }}
            - {{ printf "--adopt=%s" . | quote }}
            {{- end }}
            - --work-dir=/var/backups/reeve
            - {{ $backup.destination | default "/var/backups/reeve" | quote }}
          {{- with $backup.envSecret }}
          envFrom:
            - secretRef: { name: {{ quote . }} }
          {{- end }}
          env:
            {{- include "reeve.clientEnv" . | nindent 12 }}
            - { name: ETCDCTL_ENDPOINTS, value: {{ include "reeve.endpoints" . | quote }} }
          resources: {{ $backup.resources | default dict | toJson }}
          volumeMounts:
            - { name: archive, mountPath: /var/backups/reeve }
            {{- include "reeve.tlsMount" . | nindent 12 }}
      volumes:
        {{- if $backup.existingClaim }}
        - { name: archive, persistentVolumeClaim: { claimName: {{ quote $backup.existingClaim }} } }
        {{- else if $backup.destination }}
        - { name: archive, emptyDir: {} }
        {{- else }}
        {{- fail "continuousBackup.enabled needs continuousBackup.destination or continuousBackup.existingClaim" }}
        {{- end }}
        {{- include "reeve.tlsVolume" . | nindent 8 }}
{{- end }}
