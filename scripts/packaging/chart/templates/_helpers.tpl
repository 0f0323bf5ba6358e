{{- define "rookery.selector" -}}
app.kubernetes.io/name: rookery
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{- define "rookery.labels" -}}
{{ include "rookery.selector" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
{{- end }}

{{/* The DNS domain of the pods. */}}
{{- define "rookery.domain" -}}
{{ .Release.Name }}-nodes.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{/* controller.quorum.voters. It does not depend on replicas, so scaling restarts no pod. */}}
{{- define "rookery.voters" -}}
{{- $count := int .Values.voters }}
{{- if or (lt $count 1) (gt $count (int .Values.replicas)) }}
{{- fail "voters must be between 1 and replicas" }}
{{- end }}
{{- range $id := until $count }}
{{- if $id }},{{ end }}{{ $id }}@{{ $.Release.Name }}-{{ $id }}.{{ include "rookery.domain" $ }}:9192
{{- end }}
{{- end }}
