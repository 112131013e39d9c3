# S3 clients connect to keymesh:9000. First create the master key:
#   openssl rand -hex 32 > cluster/deploy/secrets/s3-master-key
#   kubectl create secret generic keymesh-s3 --from-file cluster/deploy/secrets/s3-master-key
# `keymesh s3 add-key` in a pod then prints an access key.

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
                  - { name: KEYMESH_S3, value: "0.0.0.0:9000" }
                  - { name: KEYMESH_S3_MASTER_KEY_FILE, value: /run/secrets/s3/s3-master-key }
                ports:
                  - { name: s3, containerPort: 9000 }
                volumeMounts:
                  - { name: s3, mountPath: /run/secrets/s3, readOnly: true }
            volumes:
              - name: s3
                secret: { secretName: keymesh-s3, defaultMode: 0440 }
  - target: { kind: Service, name: keymesh }
    patch: |-
      - op: add
        path: /spec/ports/-
        value: { name: s3, port: 9000, targetPort: s3 }
