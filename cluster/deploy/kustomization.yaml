# kubectl apply -k cluster/deploy. See docs/kubernetes.md.

resources: [kubernetes.yaml]

# Each folder in `options` says which secrets it needs. Keep this order.
components:
#- options/redis
#- options/s3
#- options/tls
#- options/client-certificates
#- options/backup
#- options/archive
#- options/standby
#- options/users

# The registry location of the image built from cluster/deploy/Dockerfile.
images:
  - name: keymesh
    newName: registry.example/keymesh
    newTag: 0.6.0

# Set the number of nodes here; the next apply would undo `kubectl scale`.
# Run `keymesh cluster remove` before you lower the number.
replicas:
  - name: keymesh
    count: 3

secretGenerator:
  - name: keymesh
    files: [secrets/cluster-key, secrets/http-token]

# Keep the name stable: a changed key must not trigger a rolling restart with mismatched keys.
generatorOptions:
  disableNameSuffixHash: true
