# Redis clients connect to keymesh:6379. Their password is the HTTP token.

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
                  - { name: KEYMESH_REDIS, value: "0.0.0.0:6379" }
                ports:
                  - { name: redis, containerPort: 6379 }
  - target: { kind: Service, name: keymesh }
    patch: |-
      - op: add
        path: /spec/ports/-
        value: { name: redis, port: 6379, targetPort: redis }
