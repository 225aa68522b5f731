{{- if and (include "raftkv.enabled" .) .Values.backup.knownHosts }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ print (include "raftkv.fullname" .) "-known-hosts" | quote }}
  labels:
    {{- include "raftkv.label" . | nindent 4 }}
data:
  ssh_known_hosts: {{ quote .Values.backup.knownHosts }}
{{- end }}
