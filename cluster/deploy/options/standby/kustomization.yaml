# Makes this cluster, which must be empty, a standby of another one. See docs/standby.md.
# Never add --yes: a copier that restarts after a promotion must not seal the cluster again.
# Replace source.example in kubernetes.yaml with the source's nodes, and provide its key:
#   kubectl create secret generic keymesh-source --from-file cluster/deploy/secrets/source-cluster-key
# With users, use port 7201, add admins' tokens to that secret, and pass them with --from-token-file
# and --token-file. After a promotion, remove this option, and run:
#   kubectl delete deployment keymesh-standby

apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
resources: [kubernetes.yaml]
