{{- if (.Values.security).secretName }}
# The admin's login, for `kubectl exec POD -- rookery ...`. The password stays in the Secret.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ .Release.Name }}-client
  labels: {{- include "rookery.labels" . | nindent 4 }}
data:
  client.properties: |
    config.providers=secrets
    config.providers.secrets.class=org.apache.kafka.common.config.provider.DirectoryConfigProvider
    security.protocol=SASL_SSL
    ssl.truststore.location={{ include "rookery.ca" . }}
    sasl.mechanism=SCRAM-SHA-512
    sasl.username={{ .Values.security.admin }}
    sasl.password=${secrets:/etc/rookery/secrets:admin.password}
{{- end }}
