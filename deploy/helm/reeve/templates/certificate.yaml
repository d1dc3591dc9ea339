{{- if and .Values.tls.enabled (not .Values.tls.existingSecret) -}}
{{- $service := printf "%s.%s.svc" (include "reeve.name" .) .Release.Namespace -}}
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: {{ include "reeve.name" . }}
  labels: {{- include "reeve.labels" . | nindent 4 }}
spec:
  secretName: {{ include "reeve.tlsSecret" . }}
  issuerRef: {{ toJson .Values.tls.issuerRef }}
  usages: [digital signature, key encipherment, server auth, client auth]
  dnsNames:
    - "*.{{ include "reeve.domain" . }}"
    # Peers match a wildcard by reverse DNS; this name also resolves to every member's address.
    - {{ include "reeve.domain" . }}
    - {{ include "reeve.name" . }}
    - {{ $service }}
    - {{ $service }}.{{ .Values.clusterDomain }}
    - localhost
{{- end }}
