apiVersion: v1
kind: Service
metadata:
  name: {{ include "reeve.name" . }}
  labels: {{- include "reeve.labels" . | nindent 4 }}
spec:
  selector: {{- include "reeve.selector" . | nindent 4 }}
  ports:
    - { name: client, port: 2379, targetPort: client }
---
apiVersion: v1
kind: Service
metadata:
  name: {{ include "reeve.name" . }}-headless
  labels: {{- include "reeve.selector" . | nindent 4 }}
spec:
  clusterIP: None
  # Members have to find each other before they are ready.
  publishNotReadyAddresses: true
  selector: {{- include "reeve.selector" . | nindent 4 }}
  ports:
    - { name: client, port: 2379, targetPort: client }
    - { name: peer, port: 2380, targetPort: peer }
    - { name: metrics, port: 2381, targetPort: metrics }
