{{- with .Values.apply }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $.Release.Name }}-apply
  labels: {{- include "rookery.labels" $ | nindent 4 }}
data:
  {{- /* JSON keeps large numbers out of scientific notation. */}}
  values.json: {{ toPrettyJson . | quote }}
{{- end }}
