# Not a CronJob, because an incremental backup builds on the last one of the same process.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: keymesh-backup
  # With `app: keymesh`, the services and the disruption budget would take this pod for a node.
  labels: { app: keymesh-backup }
spec:
  serviceName: keymesh-backup
  selector:
    matchLabels: { app: keymesh-backup }
  template:
    metadata:
      labels: { app: keymesh-backup }
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 1000
        runAsGroup: 1000
        fsGroup: 1000
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: { type: RuntimeDefault }
      containers:
        - name: keymesh
          image: keymesh
          args: [backup, --every, 1h, --full-every, 1d, --keep, "48", /var/backups/keymesh]
          env:
            - name: KEYMESH_SEED
              value: keymesh:7101
            - name: KEYMESH_CLUSTER_KEY_FILE
              value: /run/secrets/keymesh/cluster-key
          resources:
            requests: { cpu: 100m, memory: 256Mi }
            limits: { memory: 1Gi }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: backups, mountPath: /var/backups/keymesh }
            - { name: secrets, mountPath: /run/secrets/keymesh, readOnly: true }
            - { name: tmp, mountPath: /tmp }
      volumes:
        - name: secrets
          secret:
            secretName: keymesh
            defaultMode: 0440
            items: [{ key: cluster-key, path: cluster-key }]
        - name: tmp
          emptyDir: {}
  volumeClaimTemplates:
    - metadata: { name: backups }
      spec:
        accessModes: [ReadWriteOnce]
        # Three full backups and their incremental ones are kept, and a fourth is written.
        resources:
          requests: { storage: 100Gi }
