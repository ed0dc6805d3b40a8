# The store processes, needed if the ConfigMap in kafkasync.yaml has stores:. Add the targets' secrets to env, here and in the
# StatefulSet. Add files such as index settings to the ConfigMap.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: kafkasync-stores
  labels: {app.kubernetes.io/name: kafkasync-stores}
spec:
  podSelector:
    matchLabels: {app.kubernetes.io/name: kafkasync-stores}
  policyTypes: [Ingress] # deny all: the processes listen on no port
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: kafkasync-stores
  labels: {app.kubernetes.io/name: kafkasync-stores}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app.kubernetes.io/name: kafkasync-stores}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: kafkasync-stores
  labels: {app.kubernetes.io/name: kafkasync-stores}
spec:
  replicas: 2 # they share the work, and one is enough
  selector:
    matchLabels: {app.kubernetes.io/name: kafkasync-stores}
  template:
    metadata:
      labels: {app.kubernetes.io/name: kafkasync-stores}
    spec:
      automountServiceAccountToken: false
      affinity:
        podAntiAffinity:
          # Prefer separate machines, so that one replica survives a machine failure.
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {app.kubernetes.io/name: kafkasync-stores}
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: kafkasync
          image: ghcr.io/kafkasync/kafkasync:v0.12.0
          args: [stores, --log-format, json]
          env:
            - name: PGPASSWORD
              valueFrom: {secretKeyRef: {name: kafkasync, key: PGPASSWORD}}
            - name: KAFKASYNC_TOKEN
              valueFrom: {secretKeyRef: {name: kafkasync, key: KAFKASYNC_TOKEN}}
          # No probes: the process listens on no port. The nodes report a missing process.
          resources:
            requests: {cpu: 250m, memory: 128Mi}
            limits: {memory: 512Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: config, mountPath: /etc/kafkasync, readOnly: true}
      volumes:
        - name: config
          configMap: {name: kafkasync}
