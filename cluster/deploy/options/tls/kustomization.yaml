# TLS for HTTP, Redis and S3. The secret keymesh-tls needs tls.crt and tls.key, with a certificate
# for the name of the service. Let cert-manager maintain it, or run:
#   kubectl create secret generic keymesh-tls --from-file cluster/deploy/secrets/tls
# The nodes use a renewed certificate without a restart.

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
                  - { name: KEYMESH_TLS_CERT, value: /run/secrets/tls/tls.crt }
                  - { name: KEYMESH_TLS_KEY, value: /run/secrets/tls/tls.key }
                volumeMounts:
                  - { name: tls, mountPath: /run/secrets/tls, readOnly: true }
            volumes:
              - name: tls
                secret: { secretName: keymesh-tls, defaultMode: 0440 }
