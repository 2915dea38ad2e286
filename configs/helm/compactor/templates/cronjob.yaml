{{- include "compactor.rejectReserved" .Values }}
{{- range $key, $_ := .Values.jobs }}
{{- $job := mergeOverwrite (deepCopy $.Values.jobDefaults) . }}
{{- $processes := int (default 1 .processes) }}
{{- $args := $job.args }}
{{- if gt $processes 1 }}
{{- include "compactor.requireShardable" (dict "name" $key "args" $args) }}
{{- if semverCompare "<1.29.0-0" $.Capabilities.KubeVersion.Version }}
{{- fail (printf "job %s: processes requires Kubernetes 1.29 or later" $key) }}
{{- end }}
{{- $args = concat $args (list (printf "--shard=$(JOB_COMPLETION_INDEX)/%d" $processes) "--shard-run-id=$(JOB_UID)") }}
{{- end }}
{{- $resources := $job.resources | default dict }}
{{- /* Reserve the scratch space on the node. Kubernetes derives a missing request from the limit. */}}
{{- if not (or $job.scratch.storageClassName (dig "limits" "ephemeral-storage" "" $resources)) }}
{{- $resources = merge (deepCopy $resources) (dict "requests" (dict "ephemeral-storage" $job.scratch.size)) }}
{{- end }}
{{- $name := printf "%s-%s" (include "compactor.name" $) $key }}
{{- if gt (len $name) 52 }}
{{- fail (printf "CronJob %s: its name has more than 52 characters; shorten the name of the release or of the job" $name) }}
{{- end }}
---
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ $name }}
  labels:
    {{- include "compactor.labels" $ | nindent 4 }}
    app.kubernetes.io/component: {{ $key | quote }}
spec:
  schedule: {{ $job.schedule | quote }}
  timeZone: {{ $job.timeZone | quote }}
  suspend: {{ $job.suspend }}
  concurrencyPolicy: Forbid
  startingDeadlineSeconds: {{ $job.startingDeadlineSeconds | int64 }}
  successfulJobsHistoryLimit: {{ $job.successfulJobsHistoryLimit | int64 }}
  failedJobsHistoryLimit: {{ $job.failedJobsHistoryLimit | int64 }}
  jobTemplate:
    spec:
      {{- if gt $processes 1 }}
      completionMode: Indexed
      completions: {{ $processes }}
      parallelism: {{ $processes }}
      # Retry an interrupted shard while the others wait for it. The exit codes
      # below need investigation and are not retried.
      backoffLimitPerIndex: 2
      podFailurePolicy:
        rules:
          - action: Ignore
            onPodConditions:
              - type: DisruptionTarget
                status: "True"
          - action: FailIndex
            onExitCodes:
              containerName: compactor
              operator: In
              values: [2, 3, 4, 5, 12]
      {{- else }}
      # Do not retry: some exit codes need investigation first.
      backoffLimit: 0
      {{- end }}
      activeDeadlineSeconds: {{ $job.activeDeadlineSeconds | int64 }}
      ttlSecondsAfterFinished: {{ $job.ttlSecondsAfterFinished | int64 }}
      template:
        metadata:
          labels:
            {{- include "compactor.selector" $ | nindent 12 }}
            app.kubernetes.io/component: {{ $key | quote }}
            {{- with $.Values.podLabels }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          {{- with $.Values.podAnnotations }}
          annotations: {{- toYaml . | nindent 12 }}
          {{- end }}
        spec:
          restartPolicy: Never
          serviceAccountName: {{ include "compactor.serviceAccount" $ }}
          automountServiceAccountToken: false
          enableServiceLinks: false
          terminationGracePeriodSeconds: {{ $job.terminationGracePeriodSeconds | int64 }}
          {{- with $.Values.imagePullSecrets }}
          imagePullSecrets: {{- toYaml . | nindent 12 }}
          {{- end }}
          securityContext:
            runAsNonRoot: true
            runAsUser: 65532
            runAsGroup: 65532
            fsGroup: 65532
            seccompProfile:
              type: RuntimeDefault
          containers:
            - name: compactor
              image: {{ include "compactor.image" $ | quote }}
              imagePullPolicy: {{ $.Values.image.pullPolicy }}
              args: {{- toYaml $args | nindent 16 }}
              env:
                - name: COMPACTOR_CONFIG
                  value: /etc/compactor/compactor.yaml
                {{- if gt $processes 1 }}
                # A re-created Job may have the same name, but never the same UID.
                # With a reused run ID, it would find its work already finished.
                - name: JOB_UID
                  valueFrom:
                    fieldRef:
                      fieldPath: metadata.labels['batch.kubernetes.io/controller-uid']
                {{- end }}
                # Keeps each job's metrics separate in the Pushgateway.
                - name: COMPACTOR_METRICS_JOB
                  value: {{ $name }}
                # An emptyDir reports the node's free space, and its limit misses unlinked files.
                - name: COMPACTOR_TEMP_SIZE
                  value: {{ $job.scratch.size }}B
                {{- with $.Values.extraEnv }}
                {{- toYaml . | nindent 16 }}
                {{- end }}
              {{- if or $.Values.existingSecret $.Values.extraEnvFrom }}
              envFrom:
                {{- with $.Values.existingSecret }}
                - secretRef:
                    name: {{ . | quote }}
                {{- end }}
                {{- with $.Values.extraEnvFrom }}
                {{- toYaml . | nindent 16 }}
                {{- end }}
              {{- end }}
              resources: {{- toYaml $resources | nindent 16 }}
              securityContext:
                allowPrivilegeEscalation: false
                readOnlyRootFilesystem: true
                capabilities:
                  drop: [ALL]
              volumeMounts:
                - name: config
                  mountPath: /etc/compactor
                  readOnly: true
                # Sorts that exceed the memory budget spill here.
                - name: tmp
                  mountPath: /tmp
                {{- with $.Values.extraVolumeMounts }}
                {{- toYaml . | nindent 16 }}
                {{- end }}
          volumes:
            - name: config
              configMap:
                name: {{ include "compactor.name" $ }}
            - name: tmp
              {{- if $job.scratch.storageClassName }}
              ephemeral:
                volumeClaimTemplate:
                  spec:
                    accessModes: [ReadWriteOnce]
                    storageClassName: {{ $job.scratch.storageClassName | quote }}
                    resources:
                      requests:
                        storage: {{ $job.scratch.size }}
              {{- else }}
              emptyDir:
                sizeLimit: {{ $job.scratch.size }}
              {{- end }}
            {{- with $.Values.extraVolumes }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          {{- with $.Values.nodeSelector }}
          nodeSelector: {{- toYaml . | nindent 12 }}
          {{- end }}
          {{- with $.Values.tolerations }}
          tolerations: {{- toYaml . | nindent 12 }}
          {{- end }}
          {{- with $.Values.affinity }}
          affinity: {{- toYaml . | nindent 12 }}
          {{- end }}
{{- end }}
