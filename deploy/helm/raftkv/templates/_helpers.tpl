{{/* After `helm upgrade --reuse-values`, the values that the installed chart lacked are missing. Give each a default. */}}

{{/* Empty only if `enabled` is false. */}}
{{- define "raftkv.enabled" -}}
{{ if ne (toString .Values.enabled) "false" }}true{{ end }}
{{- end }}

{{- define "raftkv.fullname" -}}
{{ .Values.fullnameOverride | default .Release.Name }}
{{- end }}

{{/* The label that selects the pods. Each release has a name of its own, so that two can share a namespace. */}}
{{- define "raftkv.label" -}}
app.kubernetes.io/name: {{ include "raftkv.fullname" . | quote }}
{{- end }}

{{- define "raftkv.secret" -}}
{{ .Values.secret | default (include "raftkv.fullname" .) | quote }}
{{- end }}

{{/* The Prometheus job, which the alerts take for the cluster. */}}
{{- define "raftkv.job" -}}
{{ .Values.join | default (include "raftkv.fullname" .) }}
{{- end }}

{{/* The value `affinity` plus the rule of `onePodPerMachine`, as YAML. */}}
{{- define "raftkv.affinity" -}}
{{- $affinity := .Values.affinity | default dict | deepCopy }}
{{- if .Values.onePodPerMachine }}
  {{- $required := "requiredDuringSchedulingIgnoredDuringExecution" }}
  {{- $selector := dict "matchLabels" (include "raftkv.label" . | fromYaml) }}
  {{- $rule := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" $selector }}
  {{- $antiAffinity := $affinity.podAntiAffinity | default dict }}
  {{- $rules := get $antiAffinity $required | default list }}
  {{- $_ := set $antiAffinity $required (append $rules $rule) }}
  {{- $_ := set $affinity "podAntiAffinity" $antiAffinity }}
{{- end }}
{{- with $affinity }}{{ toYaml . }}{{ end }}
{{- end }}

{{/* The environment variables that follow from the values, as YAML. Those in `env` take precedence. */}}
{{- define "raftkv.env" -}}
{{- $env := dict }}
{{- if not .Values.secretPerPod }}
  {{- range $name, $file := dict "SECRET_FILE" "secret" "PASSWORD_FILE" "password" "TLS_CA" "ca.crt" "TLS_CERT" "node.crt" "TLS_KEY" "node.key" }}
    {{- $_ := set $env (print "RAFTKV_" $name) (print "/etc/raftkv/" $file) }}
  {{- end }}
{{- end }}
{{- with .Values.backup }}
  {{- if .to }}
    {{- $env = merge $env (dict "RAFTKV_BACKUP_TO" .to "RAFTKV_BACKUP_EVERY_MS" .every "RAFTKV_BACKUP_KEEP" .keep) }}
  {{- end }}
  {{- if .log }}
    {{- $_ := required "backup.log needs backup.to" .to }}
    {{- $_ := set $env "RAFTKV_BACKUP_LOG_MS" .log }}
  {{- end }}
  {{- if .passphraseSecret }}
    {{- $_ := set $env "RAFTKV_BACKUP_KEY_FILE" "/etc/raftkv-backup/passphrase" }}
  {{- end }}
{{- end }}
{{- range $name, $value := .Values.env }}
  {{- $_ := set $env $name $value }}
{{- end }}
{{- range $name, $value := $env }}
{{- /* Helm reads every number as a float, and would print 10000000 as 1e+07. */}}
- {name: {{ $name | quote }}, value: {{ kindIs "float64" $value | ternary (int64 $value) $value | quote }}}
{{- end }}
{{- end }}
