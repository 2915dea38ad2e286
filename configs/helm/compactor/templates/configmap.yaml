{{- if not (.Values.config.claim | default dict).mode }}
  {{- fail "config.claim.mode is required: choose advisory (one PostgreSQL server), bakery (several), coldfront (ColdFront tables), file (a shared directory) or none (no lock)" }}
{{- end }}
{{- include "compactor.rejectSecrets" (dict "path" "config" "values" .Values.config) -}}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "compactor.name" . }}
  labels: {{- include "compactor.labels" . | nindent 4 }}
data:
  compactor.yaml: |
    {{- toYaml .Values.config | nindent 4 }}
