{{/* The init container that creates the first member's data from a continuous backup. The random token gives each
     restore a new cluster ID; see member.sh. */}}
{{- define "reeve.restoreContinuous" -}}
{{- $restore := .Values.restoreContinuous | default dict -}}
{{- if $restore.enabled -}}
{{- if ne (int .Values.replicas) 1 }}{{ fail "restoreContinuous needs replicas=1; disable it when you scale up" }}{{ end -}}
{{- if (.Values.restore | default dict).file }}{{ fail "set only one of restore.file and restoreContinuous.enabled" }}{{ end -}}
{{- if not (or $restore.source $restore.existingClaim) }}{{ fail "restoreContinuous.enabled needs restoreContinuous.source or restoreContinuous.existingClaim" }}{{ end -}}
{{- $name := printf "%s-0" (include "reeve.name" .) -}}
{{- $url := printf "%s://%s.%s:2380" (include "reeve.scheme" .) $name (include "reeve.domain" .) -}}
initContainers:
  - name: restore
    {{- include "reeve.container" . | nindent 4 }}
    command:
      - /bin/sh
      - -c
      - '[ -e /var/lib/reeve/data/member ] || [ "$MAY_BOOTSTRAP" != true ] || [ "$(date +%s)" -gt "${BOOTSTRAP_UNTIL:-9999999999}" ] || exec reeveutl snapshot restore --initial-cluster-token="$(cat /proc/sys/kernel/random/uuid)" "$@"'
      - restore
      - {{ $restore.source | default "/var/backups/reeve" | quote }}
      - --data-dir=/var/lib/reeve/data
      - --name={{ $name }}
      - --initial-cluster={{ $name }}={{ $url }}
      - --initial-advertise-peer-urls={{ $url }}
      {{- if $restore.identitySecret }}
      - --identity=/etc/reeve/age/identity
      {{- end }}
      {{- range $restore.flags }}
      - {{ quote . }}
      {{- end }}
    envFrom:
      - configMapRef: { name: {{ include "reeve.name" . }}-cluster }
      {{- with $restore.envSecret }}
      - secretRef: { name: {{ quote . }} }
      {{- end }}
    resources: {{ toJson .Values.resources }}
    volumeMounts:
      - { name: data, mountPath: /var/lib/reeve }
      {{- if $restore.existingClaim }}
      - { name: archive, mountPath: /var/backups/reeve, readOnly: true }
      {{- end }}
      {{- if $restore.identitySecret }}
      - { name: age, mountPath: /etc/reeve/age, readOnly: true }
      {{- end }}
{{- end -}}
{{- end }}

{{- define "reeve.restoreContinuousVolumes" -}}
{{- $restore := .Values.restoreContinuous | default dict -}}
{{- if and $restore.enabled $restore.existingClaim }}
- { name: archive, persistentVolumeClaim: { claimName: {{ quote $restore.existingClaim }} } }
{{- end }}
{{- if and $restore.enabled $restore.identitySecret }}
- { name: age, secret: { secretName: {{ quote $restore.identitySecret }}, defaultMode: 288 } }
{{- end }}
{{- end }}
