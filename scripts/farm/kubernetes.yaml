# Tests the image's etcd every night, in eight shards. The first pod then merges them, and the Job
# fails if the night is red.
#
#   kubectl apply -f kubernetes.yaml
#   kubectl create job first --from=cronjob/detsim     # to try it now
#
# Push detsim's image to your registry, and name it below. The volume holds detsim-archive,
# detsim-muted.txt, your scenarios if you have any, and the reports in nights/.
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: detsim
spec:
  accessModes: [ReadWriteMany]
  resources:
    requests: { storage: 50Gi }
---
apiVersion: batch/v1
kind: CronJob
metadata:
  name: detsim
spec:
  schedule: "0 1 * * *"
  # A night takes its seeds from the archive, so the one before it must have been merged.
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      # Both numbers must equal SHARDS.
      completions: 8
      parallelism: 8
      completionMode: Indexed
      activeDeadlineSeconds: 72000
      # Two pods must never write to one shard's directory.
      podReplacementPolicy: Failed
      podFailurePolicy:
        rules:
          # An evicted pod is replaced, however often that happens.
          - action: Ignore
            onPodConditions: [{ type: DisruptionTarget, status: "True" }]
          # A second attempt changes neither a red night nor a wrong command line.
          - action: FailJob
            onExitCodes: { operator: In, values: [1, 2, 3, 4, 5, 6, 7] }
      template:
        spec:
          restartPolicy: Never
          # The shell passes no signal on, and need not: a killed shard keeps its finished runs.
          terminationGracePeriodSeconds: 1
          automountServiceAccountToken: false
          nodeSelector: { kubernetes.io/os: linux, kubernetes.io/arch: amd64 }
          securityContext:
            runAsNonRoot: true
            runAsUser: 1000
            fsGroup: 1000
            seccompProfile: { type: RuntimeDefault }
          containers:
            - name: detsim
              image: detsim:0.4.0
              # These go to `detsim nightly`.
              args: [--server=etcd=/usr/local/bin/etcd, --jobs=2, --budget=4h]
              env:
                - { name: SHARDS, value: "8" }
                - name: JOB
                  valueFrom:
                    fieldRef: { fieldPath: "metadata.labels['batch.kubernetes.io/job-name']" }
                - name: JOB_UID
                  valueFrom:
                    fieldRef: { fieldPath: "metadata.labels['batch.kubernetes.io/controller-uid']" }
              command:
                - sh
                - -euc
                - |
                  # A new Job with an old name must not take the old results for its own.
                  night=nights/$JOB-${JOB_UID%%-*}
                  out=$night/shard-$JOB_COMPLETION_INDEX
                  finished() { [ -e "$1/night.json" ] && [ ! -e "$1/unfinished.json" ]; }

                  if ! finished "$out"; then
                    # A shard that has found a bug has done its work. The merge reports the bug.
                    detsim nightly --resume="$night" --shard "auto/$SHARDS" --out "$out" "$@" ||
                      { code=$?; finished "$out" || exit "$code"; }
                  fi
                  [ "$JOB_COMPLETION_INDEX" -eq 0 ] || exit 0

                  next=1
                  while [ "$next" -lt "$SHARDS" ]; do
                    if finished "$night/shard-$next"; then next=$((next + 1)); else sleep 5; fi
                  done
                  rm -rf "$night/report"
                  exec detsim merge "$night"/shard-* --keep-runs 2 --out "$night/report"
                - night
              workingDir: /data
              volumeMounts: [{ name: data, mountPath: /data }]
              resources:
                requests: { cpu: "2", memory: 4Gi }
              securityContext:
                allowPrivilegeEscalation: false
                capabilities: { drop: [ALL] }
          volumes:
            - name: data
              persistentVolumeClaim: { claimName: detsim }
