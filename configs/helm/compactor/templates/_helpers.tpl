{{- define "compactor.name" -}}
{{- if contains .Chart.Name .Release.Name -}}{{ .Release.Name }}{{- else -}}{{ .Release.Name }}-{{ .Chart.Name }}{{- end -}}
{{- end }}

{{- define "compactor.selector" -}}
app.kubernetes.io/name: {{ .Chart.Name }}
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{- define "compactor.labels" -}}
{{ include "compactor.selector" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ .Chart.Name }}-{{ .Chart.Version }}
{{- end }}

{{- define "compactor.serviceAccount" -}}
{{- if .Values.serviceAccount.create -}}
{{ .Values.serviceAccount.name | default (include "compactor.name" .) }}
{{- else -}}
{{ .Values.serviceAccount.name | default "default" }}
{{- end -}}
{{- end }}

{{- define "compactor.image" -}}
{{- if .Values.image.digest -}}
{{ .Values.image.repository }}@{{ .Values.image.digest }}
{{- else -}}
{{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}
{{- end -}}
{{- end }}

{{/* Fails unless a job's args start with compact and one table, which is the only work that can be sharded. */}}
{{- define "compactor.requireShardable" -}}
{{- if not (has (first .args) (list "compact" "rewrite-data-files")) }}
  {{- fail (printf "job %s: processes requires the compact command; remove processes or use args: [compact, TABLE, FLAGS...]" .name) }}
{{- end }}
{{- with regexFind " --(all|shard|shard-run-id|spark-remote)[= ]" (printf " %s " (join " " .args)) }}
  {{- fail (printf "job %s: processes cannot be combined with %s; remove one of them" $.name (trimAll "= " .)) }}
{{- end }}
{{- if not (regexMatch `^[^-*?][^*?[\n]*(\n-|$)` (join "\n" (rest .args))) }}
  {{- fail (printf "job %s: processes requires exactly one table, before any flag; use a job for each table" .name) }}
{{- end }}
{{- end }}

{{/* Fails unless config.defaults decides on expiration, its retention and orphan removal. */}}
{{- define "compactor.requireRetention" -}}
{{- $expire := .expire | default dict }}
{{- $orphans := .orphans | default dict }}
{{- $isDecided := and (kindIs "bool" $expire.enabled) (kindIs "bool" $orphans.enabled) }}
{{- $lacksAge := and $expire.enabled (has (toString $expire.older_than) (list "" "<nil>")) }}
{{- if or (not $isDecided) $lacksAge }}
  {{- fail "config.defaults must set the retention, such as {expire: {enabled: true, older_than: 7d}, orphans: {enabled: true}}; to opt out of a step, set enabled: false" }}
{{- end }}
{{- end }}

{{/* Fails if the values redefine a part of the pod that the chart sets. */}}
{{- define "compactor.rejectReserved" -}}
{{- range $label, $_ := pick (.podLabels | default dict) "app.kubernetes.io/name" "app.kubernetes.io/instance" "app.kubernetes.io/component" }}
  {{- fail (printf "podLabels: the chart sets %s; use another label" $label) }}
{{- end }}
{{- range .extraEnv }}
  {{- if has .name (list "COMPACTOR_CONFIG" "COMPACTOR_METRICS_JOB" "COMPACTOR_TEMP_SIZE" "JOB_UID" "JOB_COMPLETION_INDEX") }}
    {{- fail (printf "extraEnv: the chart sets %s; remove it" .name) }}
  {{- end }}
{{- end }}
{{- range .extraVolumes }}
  {{- if has .name (list "config" "tmp") }}
    {{- fail (printf "extraVolumes: the chart has a volume named %s; use another name" .name) }}
  {{- end }}
{{- end }}
{{- range .extraVolumeMounts }}
  {{- if has (clean .mountPath) (list "/etc/compactor" "/tmp") }}
    {{- fail (printf "extraVolumeMounts: the chart mounts %s; use another path" .mountPath) }}
  {{- end }}
{{- end }}
{{- end }}

{{/* Fails if the map .values, found at .path, has a secret that the ConfigMap would expose. */}}
{{- define "compactor.rejectSecrets" -}}
{{- range $key, $value := .values }}
  {{- $path := printf "%s.%s" $.path $key }}
  {{- if kindIs "map" $value }}
    {{- include "compactor.rejectSecrets" (dict "path" $path "values" $value) }}
  {{- else if $value }}
    {{- $isSecret := regexMatch `(?i)(secret|password|token|credential|authorization|credentials.json|connection.string|(secret|access|account|private|api|json).?key)$|adls\.(sas-token|connection-string)\.` $key }}
    {{- $containsSecret := regexMatch `(?i):/+[^/:@\s]*:\S+@|(password|token|secret-access-key)\s*=` (toString $value) }}
    {{- if or $isSecret (and $containsSecret (not (has $key (list "where" "tables")))) }}
      {{- fail (printf "%s contains a secret, which the ConfigMap would expose; move it to a variable in existingSecret, such as PGPASSWORD, COMPACTOR_STORAGE_S3_SECRET_ACCESS_KEY or COMPACTOR_CATALOG_PROPERTIES" $path) }}
    {{- end }}
  {{- end }}
{{- end }}
{{- end }}
