# For a cluster that has users: the preStop hook and the backups use tokens, and the backups include
# the users. Apply this before `keymesh auth enable`. In cluster/deploy/secrets:
#   kubectl exec keymesh-0 -- keymesh role add monitor --monitor
#   kubectl exec keymesh-0 -- keymesh user add hook --role monitor > hook.token
#   kubectl create secret generic keymesh-hook --from-file hook.token
# With options/backup, also:
#   kubectl exec keymesh-0 -- keymesh role add admin --admin
#   kubectl exec keymesh-0 -- keymesh user add backup --role admin > backup.token
#   kubectl create secret generic keymesh-backup --from-file backup.token

apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
patches:
  - target: { kind: StatefulSet, name: keymesh }
    patch: |-
      apiVersion: apps/v1
      kind: StatefulSet
      metadata: { name: keymesh }
      spec:
        template:
          spec:
            containers:
              - name: keymesh
                env:
                  - { name: HOOK_TOKEN_FILE, value: /run/secrets/hook/hook.token }
                volumeMounts:
                  - { name: hook, mountPath: /run/secrets/hook, readOnly: true }
            volumes:
              - name: hook
                secret: { secretName: keymesh-hook, defaultMode: 0440 }
  - target: { kind: StatefulSet, name: keymesh-backup }
    patch: |-
      apiVersion: apps/v1
      kind: StatefulSet
      metadata: { name: keymesh-backup }
      spec:
        template:
          spec:
            containers:
              - name: keymesh
                env:
                  - { name: KEYMESH_SEED, value: "keymesh:7201" }
                  - { name: KEYMESH_TOKEN_FILE, value: /run/secrets/backup/backup.token }
                volumeMounts:
                  - { name: backup, mountPath: /run/secrets/backup, readOnly: true }
            volumes:
              - name: backup
                secret: { secretName: keymesh-backup, defaultMode: 0440 }
