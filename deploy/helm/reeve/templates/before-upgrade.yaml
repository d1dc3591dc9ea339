{{- /* Argo CD runs this hook before the first sync too, when the Secrets may not exist. The script then finds nothing to remove. */ -}}
{{- $hook := merge (dict "optionalSecrets" true) (pick . "Values" "Release") -}}
{{- /* A failed upgrade may have changed the ConfigMap but not the StatefulSet. Its checksum is then not that of the pods. */ -}}
{{- $name := include "reeve.name" . -}}
{{- $recorded := lookup "v1" "ConfigMap" .Release.Namespace (print $name "-cluster") | dig "data" "POD_CHECKSUM" "" -}}
{{- $applied := lookup "apps/v1" "StatefulSet" .Release.Namespace $name | dig "metadata" "annotations" "pod-checksum" "" -}}
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ include "reeve.name" . }}-remove-surplus
  labels: {{- include "reeve.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: pre-upgrade,pre-rollback
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-output-log-policy: hook-failed
spec:
  activeDeadlineSeconds: 240
  backoffLimit: 3
  # A refusal is final. A retry could pass while a crash-looping member happens to be up.
  podFailurePolicy:
    rules: [{ action: FailJob, onExitCodes: { operator: In, values: [10] } }]
  template:
    # The pod lacks the release's labels, because the members' anti-affinity could select those.
    spec:
      {{- include "reeve.pod" . | nindent 6 }}
      # With OnFailure, the pod and its log would be deleted when the Job fails.
      restartPolicy: Never
      containers:
        - name: remove-surplus
          {{- include "reeve.container" . | nindent 10 }}
          command: [/bin/sh, -c, {{ .Files.Get "files/before-upgrade.sh" | replace "$" "$$" | toJson }}]
          env:
            {{- include "reeve.clientEnv" $hook | nindent 12 }}
            - { name: REPLICAS, value: {{ int .Values.replicas | quote }} }
            - { name: ETCDCTL_ENDPOINTS, value: {{ include "reeve.endpoints" . | quote }} }
            - { name: ALLOW_QUORUM_LOSS, value: {{ .Values.allowQuorumLoss | default false | quote }} }
            - { name: FORCE_NEW_CLUSTER, value: {{ .Values.forceNewCluster | default "" | quote }} }
            - { name: ELECTION_TIMEOUT_MS, value: {{ .Values.env | default dict | dig "ETCD_ELECTION_TIMEOUT" 0 | int | max 1000 | quote }} }
            - { name: NEW_POD_CHECKSUM, value: {{ include "reeve.memberPod" . | sha256sum | quote }} }
            - name: OLD_REPLICAS
              valueFrom: { configMapKeyRef: { name: {{ $name }}-cluster, key: REPLICAS, optional: true } }
            {{- if eq $recorded $applied }}
            - name: POD_CHECKSUM
              valueFrom: { configMapKeyRef: { name: {{ include "reeve.name" . }}-cluster, key: POD_CHECKSUM, optional: true } }
            {{- end }}
          resources: {{ .Values.jobResources | default dict | toJson }}
          volumeMounts: {{- include "reeve.tlsMount" . | nindent 12 }}
      volumes: {{- include "reeve.tlsVolume" $hook | nindent 8 }}
