# With options/backup: makes the backup continuous, and keeps a week. The cluster needs a history:
#   kubectl exec keymesh-0 -- keymesh cluster set history 24h
# The volume must hold eight full backups and their changes. To survive the loss of the site, replace
# the directory below with s3://BUCKET/FOLDER, and put the AWS_ variables into a secret:
#   kubectl create secret generic keymesh-archive --from-env-file cluster/deploy/secrets/aws.env

apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
patches:
  # Without a target, this fails if options/backup is missing.
  - patch: |-
      apiVersion: apps/v1
      kind: StatefulSet
      metadata: { name: keymesh-backup }
      spec:
        template:
          spec:
            containers:
              - name: keymesh
                args: [backup, --follow, --full-every, 1d, --keep, "7", /var/backups/keymesh/archive]
                envFrom:
                  - secretRef: { name: keymesh-archive, optional: true }
