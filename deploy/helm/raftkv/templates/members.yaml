{{- if include "raftkv.enabled" . }}
{{- $name := include "raftkv.fullname" . }}
{{- if not .Values.secretPerPod }}
{{- $isNew := eq .Values.initialClusterState "new" }}
{{- $running := lookup "apps/v1" "StatefulSet" .Release.Namespace $name }}
{{- if and $isNew (dig "status" "readyReplicas" 0 $running) (ne (int (dig "spec" "replicas" 0 $running)) (int .Values.replicas)) (not .Values.join) }}
  {{- fail "the cluster has formed, so add --set initialClusterState=existing to change replicas" }}
{{- end }}
# How a pod without data finds its cluster. This is outside the pod template, so that changing it replaces no pod.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name | quote }}
  labels:
    {{- include "raftkv.label" . | nindent 4 }}
data:
  {{- if and .Values.join $isNew }}
  RAFTKV_JOIN: {{ printf "%s-0.%s.%s.svc:7101" .Values.join .Values.join .Release.Namespace }}
  RAFTKV_STANDBY: "true"
  {{- else }}
  {{- $members := list }}
  {{- range until (int .Values.replicas) }}
    {{- $members = append $members (printf "%s-%d=%s-%d.%s.%s.svc:7101" $name . $name . $name $.Release.Namespace) }}
  {{- end }}
  RAFTKV_CLUSTER: {{ join "," $members }}
  RAFTKV_INITIAL_CLUSTER_STATE: {{ .Values.initialClusterState }}
  {{- end }}
{{- end }}
{{- end }}
