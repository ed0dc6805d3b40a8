# Three kafkasync nodes for your existing Postgres and Kafka. Put their addresses and your tables into the ConfigMap,
# then create the secret and apply this file:
#
#   kubectl create secret generic kafkasync --from-literal=PGPASSWORD=... --from-literal=KAFKASYNC_TOKEN="$(openssl rand -hex 16)"
#   kubectl apply -f kafkasync.yaml
#
# To upgrade, change the image here and in stores.yaml. Do not use `kubectl set image`, which the next apply would revert.
apiVersion: v1
kind: ConfigMap
metadata:
  name: kafkasync
  labels: {app.kubernetes.io/name: kafkasync}
data:
  # The config file of all nodes. A node's id is its pod name.
  kafkasync.yaml: |
    data_dir: /var/lib/kafkasync

    cluster:
      nodes: # they recognize each other by http.token, which needs at least 16 characters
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
          - match: public.products   # one rule for each table to publish
---
# The DNS names of the nodes: kafkasync-0.kafkasync and so on.
apiVersion: v1
kind: Service
metadata:
  name: kafkasync
  labels: {app.kubernetes.io/name: kafkasync}
spec:
  clusterIP: None
  # Nodes become ready only once they reach one another, so their names must resolve first.
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/name: kafkasync}
  ports:
    - {name: raft, port: 7400, targetPort: raft}
    - {name: http, port: 7480, targetPort: http}
---
# Only the nodes have any use for the Raft port.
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
# Keep the quorum: drain one node at a time.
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
  # OrderedReady would deadlock: the first pod is not ready until all pods have formed the cluster.
  podManagementPolicy: Parallel
  # Upgrades still roll one pod at a time. Without the partition, a pod that is deleted during a rollout could come back with the old image.
  updateStrategy: {type: RollingUpdate, rollingUpdate: {partition: 0}}
  selector:
    matchLabels: {app.kubernetes.io/name: kafkasync}
  template:
    metadata:
      labels: {app.kubernetes.io/name: kafkasync}
    spec:
      automountServiceAccountToken: false
      # A graceful shutdown takes seconds: transfer leadership, drain, leave the consumer groups. SIGKILL loses no data either.
      terminationGracePeriodSeconds: 60
      affinity:
        podAntiAffinity:
          # Two nodes on one machine would fail together, and lose the quorum.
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
          image: ghcr.io/kafkasync/kafkasync:v0.12.0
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
          # A restart fixes neither a stopped pipeline nor a lost quorum, so /healthz checks only that the process runs.
          livenessProbe:
            httpGet: {path: /healthz, port: http}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          # No CPU limit: throttling the leader for half a second triggers an election.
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
          requests: {storage: 4Gi} # immutable. Spill files: up to 1 GiB per MySQL pipeline, 11 MB per million Postgres rows
