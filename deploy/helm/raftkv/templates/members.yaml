{{- if include "raftkv.enabled" . }}
{{- $name := include "raftkv.fullname" . }}
{{- if not .Values.secretPerPod }}
{{- $isNew := eq .Values.initialClusterState "new" }}
{{- $running := lookup "apps/v1" "StatefulSet" .Release.Namespace $name }}
{{- if and $isNew (dig "status" "readyReplicas" 0 $running) (ne (int (dig "spec" "replicas" 0 $running)) (int .Values.replicas)) (not .Values.join) }}
  {{- fail "the cluster has formed, so add --set initialClusterState=existing to change replicas" }}
{{- end }}
# How a pod without data finds its cluster. This is outside the pod template, so that changing it replaces no pod.
# It is a file, because a running node reads that again: the cluster grows only once its nodes have seen "existing".
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name | quote }}
  labels:
    {{- include "raftkv.label" . | nindent 4 }}
data:
  raftkv.toml: |
    {{- if and .Values.join $isNew }}
    join = {{ printf "%s-0.%s.%s.svc:7101" .Values.join .Values.join .Release.Namespace | quote }}
    standby = true
    {{- else }}
    initial_cluster_state = {{ .Values.initialClusterState | quote }}
    [cluster]
    {{- range until (int .Values.replicas) }}
    {{ printf "%s-%d" $name . | quote }} = {{ printf "%s-%d.%s.%s.svc:7101" $name . $name $.Release.Namespace | quote }}
    {{- end }}
    {{- end }}
{{- end }}
{{- end }}
