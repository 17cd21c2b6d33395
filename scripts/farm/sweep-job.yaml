# A sweep over the nodes of a Kubernetes cluster: each completion of the job runs its part of the
# seeds. Both numbers and the one behind `auto/` are the same.
#
#   kubectl apply -f scripts/farm/sweep-job.yaml
#   detsim merge /sweeps/*            # once all are done, where the claim is mounted
#
# It needs an image that holds `detsim`, and a claim that all pods can write to.
apiVersion: batch/v1
kind: Job
metadata:
  name: detsim-sweep
spec:
  completions: 8
  parallelism: 8
  completionMode: Indexed
  # A part with findings ends with another code than 0, which no second attempt changes, and
  # which is not to end the other parts.
  backoffLimitPerIndex: 0
  template:
    spec:
      restartPolicy: Never
      containers:
        - name: detsim
          image: detsim:latest
          imagePullPolicy: IfNotPresent
          command: ["sh", "-c"]
          args:
            - exec detsim sweep --seeds 1..100000 --shard auto/8 --jobs 2
              --out /sweeps/$JOB_COMPLETION_INDEX
          resources:
            requests: { cpu: "2", memory: 2Gi }
          volumeMounts:
            - { name: sweeps, mountPath: /sweeps }
      volumes:
        - name: sweeps
          persistentVolumeClaim: { claimName: sweeps }
