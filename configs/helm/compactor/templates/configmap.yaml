{{- if not (.Values.config.claim | default dict).mode }}
  {{- fail "config.claim.mode is required: choose advisory (one PostgreSQL server), bakery (several), coldfront (ColdFront tables), file (a shared directory) or none (no lock)" }}
{{- end }}
{{- include "compactor.rejectSecrets" (dict "path" "config" "values" .Values.config) }}
{{- include "compactor.requireRetention" (.Values.config.defaults | default dict) }}
{{- /* Any other compaction of a sharded job's table would discard the shards' work. The last entry wins. */}}
{{- $config := deepCopy .Values.config }}
{{- range .Values.jobs }}
  {{- if gt (int .processes) 1 }}
    {{- $entry := dict "match" (first (rest .args)) "compact" (dict "enabled" false) }}
    {{- $_ := set $config "tables" (append ($config.tables | default list) $entry) }}
  {{- end }}
{{- end -}}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "compactor.name" . }}
  labels: {{- include "compactor.labels" . | nindent 4 }}
data:
  compactor.yaml: |
    {{- toYaml $config | nindent 4 }}
