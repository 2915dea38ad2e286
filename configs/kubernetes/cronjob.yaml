# Maintains every table in the catalog hourly. First read "Before you schedule"
# in docs/guides/schedule.md.
apiVersion: batch/v1
kind: CronJob
metadata:
  name: compactor
  labels:
    app.kubernetes.io/name: compactor
spec:
  schedule: "17 * * * *"
  timeZone: Etc/UTC
  # Overlapping runs are safe, but the second would have little to do.
  concurrencyPolicy: Forbid
  # Skip a run that cannot start within an hour.
  startingDeadlineSeconds: 3600
  successfulJobsHistoryLimit: 3
  failedJobsHistoryLimit: 5
  jobTemplate:
    spec:
      # Do not retry. Exit codes 5 and 12 need investigation, and the next
      # scheduled run picks up any other unfinished work.
      backoffLimit: 0
      # Stops a hung run. Keep it above --max-duration, which stops gracefully.
      activeDeadlineSeconds: 21600
      ttlSecondsAfterFinished: 604800
      template:
        metadata:
          labels:
            app.kubernetes.io/name: compactor
        spec:
          restartPolicy: Never
          serviceAccountName: compactor
          automountServiceAccountToken: false
          enableServiceLinks: false
          # After SIGTERM, compactor waits for an in-flight commit (up to 30s),
          # resolves an unknown outcome (20s), deletes uncommitted files (30s),
          # releases the claim (10s) and pushes metrics (15s). Killing it sooner
          # can leave orphan files, but never a locked table.
          terminationGracePeriodSeconds: 120
          securityContext:
            runAsNonRoot: true
            runAsUser: 65532
            runAsGroup: 65532
            fsGroup: 65532
            seccompProfile:
              type: RuntimeDefault
          containers:
            - name: compactor
              # The local image from "make image". For a remote cluster, push the
              # image and set its name here.
              image: compactor:0.8.0
              imagePullPolicy: IfNotPresent
              args:
                - run
                - --config=/etc/compactor/compactor.yaml
                - --all
                - --parallel=2
                - --max-duration=50m
              env:
                # The size of the tmp volume. An emptyDir reports the node's free
                # space, and its limit misses unlinked files.
                - name: COMPACTOR_TEMP_SIZE
                  value: 10GiB
              # The Secret's keys are environment variables; see
              # docs/reference/configuration.md.
              envFrom:
                - secretRef:
                    name: compactor
              resources:
                requests:
                  cpu: "1"
                  memory: 2Gi
                  # Reserves the space of the tmp volume on the node.
                  ephemeral-storage: 10Gi
                # compactor budgets 75% of the memory limit and derives
                # GOMEMLIMIT automatically.
                limits:
                  memory: 2Gi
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
          volumes:
            - name: config
              configMap:
                name: compactor
            - name: tmp
              emptyDir:
                sizeLimit: 10Gi
