# Checks every table daily for missing files and corrupt metadata. cronjob.yaml explains
# the settings. Use the same image in both files.
apiVersion: batch/v1
kind: CronJob
metadata:
  name: compactor-check
  labels:
    app.kubernetes.io/name: compactor
spec:
  schedule: "43 3 * * *"
  timeZone: Etc/UTC
  concurrencyPolicy: Forbid
  startingDeadlineSeconds: 3600
  successfulJobsHistoryLimit: 3
  failedJobsHistoryLimit: 5
  jobTemplate:
    spec:
      backoffLimit: 0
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
              image: compactor:0.8.0
              imagePullPolicy: IfNotPresent
              args:
                - check
                - --config=/etc/compactor/compactor.yaml
                - --all
              envFrom:
                - secretRef:
                    name: compactor
              resources:
                requests:
                  cpu: "1"
                  memory: 2Gi
                  ephemeral-storage: 1Gi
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
                - name: tmp
                  mountPath: /tmp
          volumes:
            - name: config
              configMap:
                name: compactor
            - name: tmp
              emptyDir:
                sizeLimit: 1Gi
