# The processes that keep the stores, for a ConfigMap in kafkasync.yaml that has stores:. Add the secrets of their targets to env, here
# and in the StatefulSet, and files such as the settings of an index to the ConfigMap.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: kafkasync-stores
  labels: {app.kubernetes.io/name: kafkasync-stores}
spec:
  podSelector:
    matchLabels: {app.kubernetes.io/name: kafkasync-stores}
  policyTypes: [Ingress] # none is allowed: they listen on no port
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
          # Apart if there is room, so that the loss of a machine leaves one of them.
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
          image: ghcr.io/kafkasync/kafkasync:2026-12-25
          args: [stores, --log-format, json]
          env:
            - name: PGPASSWORD
              valueFrom: {secretKeyRef: {name: kafkasync, key: PGPASSWORD}}
            - name: KAFKASYNC_TOKEN
              valueFrom: {secretKeyRef: {name: kafkasync, key: KAFKASYNC_TOKEN}}
          # No probes: it listens on no port. The nodes tell of a process that does not report.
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
