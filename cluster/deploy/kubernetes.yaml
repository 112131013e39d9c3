# A cluster in which each node has its own volume and DNS name. Applied by kustomization.yaml.

apiVersion: v1
kind: Service
metadata:
  name: keymesh-nodes
  labels: { app: keymesh }
spec:
  # A headless service gives each pod a DNS name, such as keymesh-0.keymesh-nodes.
  clusterIP: None
  # Nodes must find each other to become ready.
  publishNotReadyAddresses: true
  selector: { app: keymesh }
  ports:
    - { name: p2p, port: 7101, targetPort: p2p }
    - { name: client, port: 7201, targetPort: client }
    - { name: http, port: 8101, targetPort: http }
---
# The service for clients. Any ready node can serve any request.
apiVersion: v1
kind: Service
metadata:
  name: keymesh
  labels: { app: keymesh }
spec:
  selector: { app: keymesh }
  ports:
    - { name: p2p, port: 7101, targetPort: p2p }
    - { name: client, port: 7201, targetPort: client }
    - { name: http, port: 8101, targetPort: http }
---
# Evict at most one pod at a time.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: keymesh
  labels: { app: keymesh }
spec:
  maxUnavailable: 1
  selector:
    matchLabels: { app: keymesh }
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: keymesh
  labels: { app: keymesh }
spec:
  serviceName: keymesh-nodes
  # No pod becomes ready until the first three run. Updates still replace one pod at a time.
  podManagementPolicy: Parallel
  selector:
    matchLabels: { app: keymesh }
  template:
    metadata:
      labels: { app: keymesh }
    spec:
      # Up to 125 s for preStop, 10 s for the shutdown, and a margin.
      terminationGracePeriodSeconds: 150
      automountServiceAccountToken: false
      # Service links would add KEYMESH_ variables, which the node reads as settings.
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 1000
        runAsGroup: 1000
        fsGroup: 1000
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: { type: RuntimeDefault }
      # Pods share a machine only if there are fewer machines than pods. Without nodeTaintsPolicy,
      # a tainted machine, such as the control plane, would count as empty and block a fourth pod.
      topologySpreadConstraints:
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          whenUnsatisfiable: DoNotSchedule
          nodeTaintsPolicy: Honor
          labelSelector:
            matchLabels: { app: keymesh }
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          nodeTaintsPolicy: Honor
          labelSelector:
            matchLabels: { app: keymesh }
      containers:
        - name: keymesh
          image: keymesh
          env:
            - name: POD_NAME
              valueFrom: { fieldRef: { fieldPath: metadata.name } }
            - name: POD_NAMESPACE
              valueFrom: { fieldRef: { fieldPath: metadata.namespace } }
            # Kubernetes 1.35 and newer copy this label to the pod; otherwise the zone is empty.
            - name: KEYMESH_ZONE
              valueFrom:
                { fieldRef: { fieldPath: "metadata.labels['topology.kubernetes.io/zone']" } }
            # The DNS name of a pod is stable; its IP address is not.
            - name: KEYMESH_ANNOUNCE
              value: $(POD_NAME).keymesh-nodes.$(POD_NAMESPACE).svc:7101
            # The first three pods form the cluster together, and later ones join it.
            - name: KEYMESH_BOOTSTRAP
              value: auto
            - name: KEYMESH_SEED
              value: >-
                keymesh-0.keymesh-nodes:7101,
                keymesh-1.keymesh-nodes:7101,
                keymesh-2.keymesh-nodes:7101
            - name: KEYMESH_CLUSTER_KEY_FILE
              value: /run/secrets/keymesh/cluster-key
            - name: KEYMESH_HTTP_TOKEN_FILE
              value: /run/secrets/keymesh/http-token
            # For the probes. Any pod can reach it without TLS or a token, so the metrics are
            # served only on the HTTP port.
            - name: KEYMESH_MONITOR
              value: 0.0.0.0:9101
            - name: KEYMESH_NO_MONITOR_METRICS
              value: "true"
          ports:
            - { name: p2p, containerPort: 7101 }
            - { name: client, containerPort: 7201 }
            - { name: http, containerPort: 8101 }
            - { name: monitor, containerPort: 9101 }
          # A node with a lot of data takes a while to start.
          startupProbe:
            httpGet: { path: /livez, port: monitor }
            periodSeconds: 5
            timeoutSeconds: 5
            failureThreshold: 120
          livenessProbe:
            httpGet: { path: /livez, port: monitor }
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: { path: /readyz, port: monitor }
            periodSeconds: 5
            timeoutSeconds: 5
            # Gives the node 10 s to catch up before an update stops the next pod. Kubernetes
            # before 1.34 ignores minReadySeconds with the Parallel policy.
            successThreshold: 3
          lifecycle:
            # Wait until the removal of this endpoint has reached all proxies, and then until every
            # partition keeps a majority without this node. --no-wait ends the wait if the node
            # does not run. Without seeds, the command connects to this pod: to port 7101, or to
            # port 7201 if options/users gives it a token.
            preStop:
              exec:
                command:
                  - sh
                  - -c
                  - >-
                    sleep 5;
                    KEYMESH_SEED= KEYMESH_TOKEN_FILE="$HOOK_TOKEN_FILE"
                    keymesh cluster can-stop "$POD_NAME" --wait --timeout 2m --no-wait
          resources:
            requests: { cpu: 500m, memory: 1Gi }
            limits: { memory: 2Gi }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: data, mountPath: /var/lib/keymesh }
            - { name: secrets, mountPath: /run/secrets/keymesh, readOnly: true }
            - { name: tmp, mountPath: /tmp }
      volumes:
        - name: secrets
          secret: { secretName: keymesh, defaultMode: 0440 }
        # `keymesh restore -` copies a whole backup here.
        - name: tmp
          emptyDir: {}
  volumeClaimTemplates:
    - metadata: { name: data }
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: { storage: 20Gi }
