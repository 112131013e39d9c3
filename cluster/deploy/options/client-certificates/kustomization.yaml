# With options/tls: callers need a certificate of the CA in ca.crt of the secret keymesh-tls.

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
                  - { name: KEYMESH_TLS_CLIENT_CA, value: /run/secrets/tls/ca.crt }
