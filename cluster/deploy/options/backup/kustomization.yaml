# Writes a backup every hour to a volume of its own, and keeps 48. Copy them to another site.
#   kubectl exec keymesh-backup-0 -- ls /var/backups/keymesh
#   kubectl exec keymesh-backup-0 -- keymesh restore /var/backups/keymesh/FILE

apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
resources: [kubernetes.yaml]
