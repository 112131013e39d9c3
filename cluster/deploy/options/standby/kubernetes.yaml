# The copier keeps its cursor in the cluster, and two at once are harmless.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: keymesh-standby
  # With `app: keymesh`, the services and the disruption budget would take this pod for a node.
  labels: { app: keymesh-standby }
spec:
  selector:
    matchLabels: { app: keymesh-standby }
  template:
    metadata:
      labels: { app: keymesh-standby }
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 1000
        runAsGroup: 1000
        fsGroup: 1000
        seccompProfile: { type: RuntimeDefault }
      containers:
        - name: keymesh
          image: keymesh
          args:
            - standby
            - follow
            - --from=source.example:7101
            - --from-cluster-key-file
            - /run/secrets/source/source-cluster-key
          env:
            - name: KEYMESH_SEED
              value: keymesh:7101
            - name: KEYMESH_CLUSTER_KEY_FILE
              value: /run/secrets/keymesh/cluster-key
          resources:
            requests: { cpu: 500m, memory: 256Mi }
            limits: { memory: 1Gi }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: source, mountPath: /run/secrets/source, readOnly: true }
            - { name: secrets, mountPath: /run/secrets/keymesh, readOnly: true }
            - { name: tmp, mountPath: /tmp }
      volumes:
        - name: secrets
          secret:
            secretName: keymesh
            defaultMode: 0440
            items: [{ key: cluster-key, path: cluster-key }]
        - name: source
          secret: { secretName: keymesh-source, defaultMode: 0440 }
        - name: tmp
          emptyDir: {}
