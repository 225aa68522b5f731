{{- if include "raftkv.enabled" . }}
{{- $name := include "raftkv.fullname" . }}
{{- $job := include "raftkv.job" . }}
{{- $labels := merge (include "raftkv.label" . | fromYaml) .Values.prometheus.labels }}
{{- if .Values.prometheus.scrape }}
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ $name | quote }}
  labels:
    {{- toYaml $labels | nindent 4 }}
spec:
  selector:
    matchLabels:
      {{- include "raftkv.label" . | nindent 6 }}
  podMetricsEndpoints:
    - port: admin
      scheme: https
      tlsConfig:
        # Prometheus dials the pod's address, which no certificate covers. All from `raftkv init` cover this name.
        serverName: localhost
        ca:
          secret:
            name: {{ .Values.secretPerPod | ternary (print $name "-0") (include "raftkv.secret" .) }}
            key: ca.crt
      relabelings:
        - {targetLabel: job, replacement: {{ quote $job }}}
        - {targetLabel: instance, sourceLabels: [__meta_kubernetes_pod_name]}
{{- end }}
{{- if .Values.prometheus.alerts }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ $name | quote }}
  labels:
    {{- toYaml $labels | nindent 4 }}
spec:
  {{- .Files.Get "alerts.yml" | replace "job=\"raftkv\"" (printf "job=%q" $job) | nindent 2 }}
{{- end }}
{{- end }}
