{{- if include "raftkv.enabled" . }}
{{- $name := include "raftkv.fullname" . }}
# A ready pod can be evicted only while all others are ready.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $name | quote }}
  labels:
    {{- include "raftkv.label" . | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      {{- include "raftkv.label" . | nindent 6 }}
{{- end }}
