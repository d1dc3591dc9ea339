{{- if lt (int .Values.replicas) 1 }}{{ fail "replicas must be at least 1" }}{{ end -}}
{{- $restore := .Values.restore | default dict -}}
{{- if and $restore.file (ne (int .Values.replicas) 1) }}{{ fail "restore.file needs replicas=1; scale up afterwards" }}{{ end -}}
{{- if and (not .Values.tls.enabled) (or .Values.tls.existingSecret .Values.tls.issuerRef) }}{{ fail "tls.existingSecret and tls.issuerRef need tls.enabled=true" }}{{ end -}}
# These change without restarting the members, so they are not in the pod template.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "reeve.name" . }}-cluster
  labels: {{- include "reeve.labels" . | nindent 4 }}
data:
  REPLICAS: {{ int .Values.replicas | quote }}
  {{- /* The next upgrade's hook compares this with its own, to learn whether pods will restart. */}}
  POD_CHECKSUM: {{ include "reeve.memberPod" . | sha256sum | quote }}
  {{- if kindIs "bool" .Values.bootstrap }}
  MAY_BOOTSTRAP: {{ .Values.bootstrap | quote }}
  {{- else if .Values.bootstrap }}
  {{- fail "bootstrap must be true, false or null" }}
  {{- else }}
  MAY_BOOTSTRAP: {{ .Release.IsInstall | quote }}
  {{- /* A rollback to revision 1 restores this ConfigMap, so the permission must expire. Under `helm template`, where the lookup
         returns nothing, a time would only make each rendering differ. */}}
  {{- if and .Release.IsInstall (lookup "v1" "ConfigMap" .Release.Namespace "") }}
  BOOTSTRAP_UNTIL: {{ now | dateModify "+1h" | unixEpoch | quote }}
  {{- end }}
  {{- end }}
  {{- with .Values.forceNewCluster }}
  FORCE_NEW_CLUSTER: {{ quote . }}
  FORCE_BUMP_AMOUNT: {{ include "reeve.bumpAmount" $ | quote }}
  {{- end }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ include "reeve.name" . }}
  labels: {{- include "reeve.labels" . | nindent 4 }}
  annotations:
    pod-checksum: {{ include "reeve.memberPod" . | sha256sum | quote }}
spec:
  serviceName: {{ include "reeve.name" . }}-headless
  replicas: {{ int .Values.replicas }}
  # A member becomes ready only with a quorum.
  podManagementPolicy: Parallel
  minReadySeconds: {{ include "reeve.minReadySeconds" . }}
  selector:
    matchLabels: {{- include "reeve.selector" . | nindent 6 }}
  template: {{- include "reeve.memberPod" . }}
  volumeClaimTemplates:
    - metadata: { name: data }
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.persistence.storageClassName }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources: { requests: { storage: {{ quote .Values.persistence.size }} } }
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "reeve.name" . }}
  labels: {{- include "reeve.labels" . | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "reeve.selector" . | nindent 6 }}

{{- /* With --reuse-values, an upgrade does not get the defaults of new values. */}}
{{- define "reeve.minReadySeconds" }}{{ hasKey .Values "minReadySeconds" | ternary .Values.minReadySeconds 35 | int }}{{ end }}

{{- /* Empty unless it is set, because 0 turns the jump off. */}}
{{- define "reeve.bumpAmount" }}
{{- $amount := .Values.forceNewClusterBumpAmount }}
{{- if not (kindIs "invalid" $amount) }}{{ int64 $amount }}{{ end }}
{{- end }}

{{- define "reeve.memberPod" }}
    {{- $restore := .Values.restore | default dict }}
    {{- $minReady := include "reeve.minReadySeconds" . }}
    metadata:
      labels: {{- include "reeve.selector" . | nindent 8 }}
    spec:
      {{- include "reeve.pod" . | nindent 6 }}
      {{- with .Values.affinity }}
      affinity: {{ toJson . }}
      {{- else }}
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            {{- range list "topology.kubernetes.io/zone" "kubernetes.io/hostname" }}
            - weight: 100
              podAffinityTerm:
                topologyKey: {{ . }}
                labelSelector:
                  matchLabels: {{- include "reeve.selector" $ | nindent 20 }}
            {{- end }}
      {{- end }}
      {{- include "reeve.restoreContinuous" . | nindent 6 }}
      containers:
        - name: reeve
          {{- include "reeve.container" . | nindent 10 }}
          {{- /* Kubernetes expands $(NAME) and $$ in a command. */}}
          command: [/bin/sh, -c, {{ .Files.Get "files/member.sh" | replace "$" "$$" | toJson }}]
          envFrom:
            - configMapRef: { name: {{ include "reeve.name" . }}-cluster }
          env:
            {{- /* A server-side apply refuses two entries with the same name. */}}
            {{- range include "reeve.memberEnv" . | fromYamlArray }}
            {{- if not (hasKey ($.Values.env | default dict) .name) }}
            - {{ toJson . }}
            {{- end }}
            {{- end }}
            {{- range $name, $value := .Values.env }}
            {{- /* A number from a values file would otherwise be printed with an exponent. */}}
            - { name: {{ quote $name }}, value: {{ kindIs "string" $value | ternary $value (toJson $value) | quote }} }
            {{- end }}
          ports:
            - { name: client, containerPort: 2379 }
            - { name: peer, containerPort: 2380 }
            - { name: metrics, containerPort: 2381 }
          startupProbe:
            exec: { command: [/bin/sh, -c, {{ .Files.Get "files/started.sh" | toJson }}, started, {{ quote $minReady }}] }
            periodSeconds: 5
            timeoutSeconds: 15
            failureThreshold: 360
          livenessProbe:
            httpGet: { path: /livez, port: metrics }
            timeoutSeconds: 15
            failureThreshold: 8
          readinessProbe:
            httpGet: { path: /readyz, port: metrics }
            periodSeconds: 2
            timeoutSeconds: 15
          resources: {{ toJson .Values.resources }}
          volumeMounts:
            - { name: data, mountPath: /var/lib/reeve }
            - { name: temporary, mountPath: /var/tmp/reeve }
            {{- include "reeve.tlsMount" . | nindent 12 }}
            {{- if .Values.auth.existingSecret }}
            - { name: peer-secret, mountPath: /etc/reeve/peer-secret, readOnly: true }
            {{- end }}
            {{- if $restore.file }}
            - { name: backups, mountPath: /init-snapshot, readOnly: true }
            {{- end }}
      volumes: {{- include "reeve.tlsVolume" . | nindent 8 }}
        - { name: temporary, emptyDir: {} }
        {{- with .Values.auth.existingSecret }}
        - { name: peer-secret, secret: { secretName: {{ quote . }}, items: [{ key: password, path: password }] } }
        {{- end }}
        {{- if $restore.file }}
        - { name: backups, persistentVolumeClaim: { claimName: {{ required "restore.file needs restore.existingClaim" $restore.existingClaim | quote }} } }
        {{- end }}
        {{- include "reeve.restoreContinuousVolumes" . | nindent 8 }}
{{- end }}

{{- define "reeve.memberEnv" }}
            {{- $restore := .Values.restore | default dict }}
            {{- $scheme := include "reeve.scheme" . }}
            {{- include "reeve.clientEnv" . | nindent 12 }}
            - { name: POD_NAME, valueFrom: { fieldRef: { fieldPath: metadata.name } } }
            - { name: POD_UID, valueFrom: { fieldRef: { fieldPath: metadata.uid } } }
            - { name: SCHEME, value: {{ $scheme }} }
            - { name: TMPDIR, value: /var/tmp/reeve }
            - { name: ETCD_DATA_DIR, value: /var/lib/reeve/data }
            - { name: ETCD_INITIAL_CLUSTER_TOKEN, value: {{ include "reeve.domain" . | quote }} }
            - { name: ETCD_LISTEN_CLIENT_URLS, value: "{{ $scheme }}://0.0.0.0:2379" }
            - { name: ETCD_LISTEN_PEER_URLS, value: "{{ $scheme }}://0.0.0.0:2380" }
            - { name: ETCD_LISTEN_METRICS_URLS, value: "http://0.0.0.0:2381" }
            {{- if .Values.selfRepair }}
            - { name: ETCD_SELF_REPAIR, value: "true" }
            {{- end }}
            {{- with .Values.leaderRanks }}
            - { name: LEADER_RANKS, value: {{ toJson . | trimAll "[]" | quote }} }
            {{- end }}
            {{- if .Values.tls.enabled }}
            {{- range list "ETCD" "ETCD_PEER" }}
            - { name: {{ . }}_CERT_FILE, value: /etc/reeve/tls/tls.crt }
            - { name: {{ . }}_KEY_FILE, value: /etc/reeve/tls/tls.key }
            - { name: {{ . }}_TRUSTED_CA_FILE, value: /etc/reeve/tls/ca.crt }
            - { name: {{ . }}_CLIENT_CERT_AUTH, value: "true" }
            {{- end }}
            {{- /* The CA also signs the clients' certificates. The server accepts only one kind of allowed names. */}}
            {{- if not (.Values.env | default dict).ETCD_PEER_CERT_ALLOWED_CN }}
            - { name: ETCD_PEER_CERT_ALLOWED_HOSTNAME, value: {{ printf "%s-0.%s" (include "reeve.name" .) (include "reeve.domain" .) | quote }} }
            {{- end }}
            {{- end }}
            {{- with .Values.auth.existingSecret }}
            - name: ETCD_ROOT_PASSWORD
              valueFrom: { secretKeyRef: { name: {{ quote . }}, key: password } }
            {{- /* Unlike a variable, the file follows a change of the Secret in all pods. */}}
            - { name: ETCD_PEER_SECRET_FILE, value: /etc/reeve/peer-secret/password }
            {{- end }}
            {{- with $restore.file }}
            - { name: ETCD_START_FROM_SNAPSHOT, value: "yes" }
            - { name: ETCD_INIT_SNAPSHOTS_DIR, value: /init-snapshot }
            - { name: ETCD_INIT_SNAPSHOT_FILENAME, value: {{ quote . }} }
            {{- end }}
            {{- if (.Values.restoreContinuous | default dict).enabled }}
            - { name: RESTORE_CONTINUOUS, value: "true" }
            {{- end }}
{{- end }}
