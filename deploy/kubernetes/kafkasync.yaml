# Three nodes of kafkasync beside a Postgres and a Kafka that you have. Put their addresses into the ConfigMap, the secrets
# into the namespace, and then this file:
#
#   kubectl create secret generic kafkasync --from-literal=PGPASSWORD=... --from-literal=KAFKASYNC_TOKEN="$(openssl rand -hex 16)"
#   kubectl apply -f kafkasync.yaml
apiVersion: v1
kind: ConfigMap
metadata:
  name: kafkasync
  labels: {app.kubernetes.io/name: kafkasync}
data:
  # The one file of all nodes. A node is called as its pod is.
  kafkasync.yaml: |
    data_dir: /var/lib/kafkasync

    cluster:
      nodes: # the NetworkPolicy below keeps others away from raft; where the network knows none, set cluster.tls
        - {id: kafkasync-0, raft: "kafkasync-0.kafkasync:7400", http: "kafkasync-0.kafkasync:7480", raft_listen: ":7400", http_listen: ":7480"}
        - {id: kafkasync-1, raft: "kafkasync-1.kafkasync:7400", http: "kafkasync-1.kafkasync:7480", raft_listen: ":7400", http_listen: ":7480"}
        - {id: kafkasync-2, raft: "kafkasync-2.kafkasync:7400", http: "kafkasync-2.kafkasync:7480", raft_listen: ":7400", http_listen: ":7480"}

    http:
      token: ${KAFKASYNC_TOKEN}

    kafka:
      brokers: ["kafka:9092"]

    pipelines:
      - name: shop
        source:
          postgres:
            url: postgres://cdc@postgres:5432/shop
            password: ${PGPASSWORD}
        tables:
          - match: public.*
---
# The names of the nodes: kafkasync-0.kafkasync and so on.
apiVersion: v1
kind: Service
metadata:
  name: kafkasync
  labels: {app.kubernetes.io/name: kafkasync}
spec:
  clusterIP: None
  # Nodes become ready only once they reach one another, so their names must be there before that.
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/name: kafkasync}
  ports:
    - {name: raft, port: 7400, targetPort: raft}
    - {name: http, port: 7480, targetPort: http}
---
# Whoever reaches a Raft address can change the cluster.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: kafkasync
  labels: {app.kubernetes.io/name: kafkasync}
spec:
  podSelector:
    matchLabels: {app.kubernetes.io/name: kafkasync}
  policyTypes: [Ingress]
  ingress:
    - from:
        - podSelector:
            matchLabels: {app.kubernetes.io/name: kafkasync}
      ports: [{port: raft}]
    - ports: [{port: http}]
---
# Of three nodes one may be away: drains wait for the one before.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: kafkasync
  labels: {app.kubernetes.io/name: kafkasync}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app.kubernetes.io/name: kafkasync}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: kafkasync
  labels: {app.kubernetes.io/name: kafkasync}
spec:
  replicas: 3
  serviceName: kafkasync
  # One after the other would wait for ever: the first is not ready until the cluster has formed, which takes all of them.
  podManagementPolicy: Parallel
  # A new version still goes from node to node, each after the one before is ready.
  updateStrategy: {type: RollingUpdate}
  selector:
    matchLabels: {app.kubernetes.io/name: kafkasync}
  template:
    metadata:
      labels: {app.kubernetes.io/name: kafkasync}
    spec:
      automountServiceAccountToken: false
      # SIGTERM hands leadership over, finishes what is in flight and leaves Kafka's groups: seconds. Killed, a node loses nothing either.
      terminationGracePeriodSeconds: 60
      affinity:
        podAntiAffinity:
          # Two nodes on one machine would be lost together, and the majority with them.
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {app.kubernetes.io/name: kafkasync}
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: kafkasync
          image: ghcr.io/kafkasync/kafkasync:2026-12-25
          args: [run, --log-format, json]
          env:
            - name: KAFKASYNC_NODE
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: PGPASSWORD
              valueFrom: {secretKeyRef: {name: kafkasync, key: PGPASSWORD}}
            - name: KAFKASYNC_TOKEN
              valueFrom: {secretKeyRef: {name: kafkasync, key: KAFKASYNC_TOKEN}}
          ports:
            - {name: raft, containerPort: 7400}
            - {name: http, containerPort: 7480}
          readinessProbe:
            httpGet: {path: /readyz, port: http}
            periodSeconds: 5
            timeoutSeconds: 3
          # A stopped pipeline, or a cluster without a majority, is nothing that a restart would heal: /healthz says only that the process lives.
          livenessProbe:
            httpGet: {path: /healthz, port: http}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          # No limit of the CPU: a leader that is held up for half a second is taken for dead.
          resources:
            requests: {cpu: 250m, memory: 256Mi}
            limits: {memory: 512Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: config, mountPath: /etc/kafkasync, readOnly: true}
            - {name: data, mountPath: /var/lib/kafkasync}
      volumes:
        - name: config
          configMap: {name: kafkasync}
  volumeClaimTemplates:
    - metadata:
        name: data
        labels: {app.kubernetes.io/name: kafkasync}
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 4Gi} # up to 1 GiB for each pipeline from MySQL, while a compressed transaction is read, and 11 MB for a million rows of a large one from Postgres; it cannot be changed later
