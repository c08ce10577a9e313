apiVersion: v1
kind: Service
metadata: { name: my-service-raft-kv }
spec:
  clusterIP: None
  publishNotReadyAddresses: true # nodes find each other before they are ready
  selector: { app: my-service }
  ports: [{ name: raft-kv, port: 4400 }]
---
apiVersion: apps/v1
kind: StatefulSet
metadata: { name: my-service }
spec:
  serviceName: my-service-raft-kv
  replicas: 3
  podManagementPolicy: Parallel # pods need each other to become ready
  selector: { matchLabels: { app: my-service } }
  template:
    metadata: { labels: { app: my-service } }
    spec:
      terminationGracePeriodSeconds: 60
      securityContext: # a new volume belongs to root; 1000 is the group of the image's user, node
        fsGroup: 1000
        fsGroupChangePolicy: OnRootMismatch
      affinity:
        podAntiAffinity: # never two pods on one machine, and different zones if possible
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector: { matchLabels: { app: my-service } }
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: topology.kubernetes.io/zone
                labelSelector: { matchLabels: { app: my-service } }
      containers:
        - name: my-service
          image: my-service
          env:
            - name: POD
              valueFrom: { fieldRef: { fieldPath: metadata.name } }
            - name: ZONE # empty if the pod has no such label
              valueFrom:
                { fieldRef: { fieldPath: "metadata.labels['topology.kubernetes.io/zone']" } }
            - { name: RAFT_KV_LISTEN, value: "0.0.0.0:4400" }
            - { name: RAFT_KV_ADVERTISE, value: "$(POD).my-service-raft-kv:4400" }
            - name: RAFT_KV_SEEDS
              value: my-service-0.my-service-raft-kv:4400,my-service-1.my-service-raft-kv:4400,my-service-2.my-service-raft-kv:4400
            - { name: RAFT_KV_DATA_DIR, value: /data }
            - { name: RAFT_KV_ADMIN_LISTEN, value: "0.0.0.0:4480" } # for probes, metrics and operators
            - name: RAFT_KV_SECRET # for both ports
              valueFrom: { secretKeyRef: { name: my-service-raft-kv, key: secret } }
            - name: RAFT_KV_ADMIN_READ_TOKEN # for Prometheus
              valueFrom:
                { secretKeyRef: { name: my-service-raft-kv, key: read-token, optional: true } }
          envFrom: # for restore points: RAFT_KV_BACKUP_TO, and AWS_* unless the pod has a role
            - secretRef: { name: my-service-backup, optional: true }
          livenessProbe: { httpGet: { path: /livez, port: 4480, scheme: HTTPS }, periodSeconds: 10 }
          readinessProbe:
            { httpGet: { path: /readyz, port: 4480, scheme: HTTPS }, periodSeconds: 5 }
          volumeMounts: [{ name: data, mountPath: /data }]
  volumeClaimTemplates:
    - metadata: { name: data }
      spec:
        accessModes: [ReadWriteOnce]
        resources: { requests: { storage: 10Gi } }
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: { name: my-service }
spec:
  maxUnavailable: 1
  selector: { matchLabels: { app: my-service } }
