{{- if include "raftkv.enabled" . }}
{{- $name := include "raftkv.fullname" . }}
# Gives each pod a host name.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name | quote }}
  labels:
    {{- include "raftkv.label" . | nindent 4 }}
spec:
  clusterIP: None
  # Nodes must find each other in order to become ready.
  publishNotReadyAddresses: true
  selector:
    {{- include "raftkv.label" . | nindent 4 }}
  ports:
    - {name: client, port: 7001}
    - {name: peer, port: 7101}
    - {name: admin, port: 7201}
---
# Leads clients to a ready pod.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-client
  labels:
    {{- include "raftkv.label" . | nindent 4 }}
spec:
  selector:
    {{- include "raftkv.label" . | nindent 4 }}
  ports:
    - {name: client, port: 7001}
{{- /* Idle pods are ready too. They would give the name an address, and keep the hooks of the last nodes waiting. */}}
{{- if not .Values.maintenance }}
---
# Has no address once all pods are being deleted, which ends their preStop hooks.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-ready
  labels:
    {{- include "raftkv.label" . | nindent 4 }}
spec:
  clusterIP: None
  selector:
    {{- include "raftkv.label" . | nindent 4 }}
  ports:
    - {name: client, port: 7001}
{{- end }}
{{- end }}
