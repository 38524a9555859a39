# Three nodes on Kubernetes. Insert your image, create the cluster secret, and apply this file:
#
#   drey secret | kubectl create secret generic drey-cluster --from-file=secret=/dev/stdin
#   kubectl apply -f deploy/kubernetes.yaml
#   kubectl exec drey-0 -- drey cluster
#
# When the pods are ready, end the bootstrap, so that empty volumes never form a second cluster:
#
#   kubectl create configmap drey-founded --from-literal=DREY_INITIAL_MEMBERS= \
#     --from-literal=DREY_JOIN=drey-0.drey-nodes:9000,drey-1.drey-nodes:9000,drey-2.drey-nodes:9000
#
# Programs in the same namespace reach the cluster at drey:9000, in any protocol. Each needs a
# token:
#
#   kubectl exec drey-0 -- drey token create root --admin
#   kubectl exec drey-0 -- drey token create app --grant '*:write'

# The service for clients. It contains only nodes that are ready.
apiVersion: v1
kind: Service
metadata:
  name: drey
  labels: {app: drey}
spec:
  selector: {app: drey}
  ports: [{name: drey, port: 9000}]
---
# The service for the nodes. It gives each of them a name, such as drey-0.drey-nodes.
apiVersion: v1
kind: Service
metadata:
  name: drey-nodes
  labels: {app: drey}
spec:
  clusterIP: None
  # Nodes become ready only when they have found a majority, so they need these names earlier.
  publishNotReadyAddresses: true
  selector: {app: drey}
  ports: [{name: drey, port: 9000}]
---
# Kubernetes may drain one machine at a time. The other two nodes form a majority.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: drey
  labels: {app: drey}
spec:
  maxUnavailable: 1
  selector: {matchLabels: {app: drey}}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: drey-founders
  labels: {app: drey}
data:
  # To add nodes later, see deploy/README.md.
  DREY_INITIAL_MEMBERS: drey-0=drey-0.drey-nodes:9000,drey-1=drey-1.drey-nodes:9000,drey-2=drey-2.drey-nodes:9000
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: drey
  labels: {app: drey}
spec:
  serviceName: drey-nodes
  replicas: 3
  # Starts all pods at once. The default starts one at a time, and the first would wait for ever.
  podManagementPolicy: Parallel
  selector: {matchLabels: {app: drey}}
  template:
    metadata:
      labels: {app: drey}
    spec:
      # Time to transfer leadership to other nodes, and to write the store to disk.
      terminationGracePeriodSeconds: 30
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      # Spreads the nodes over machines, which may fail.
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector: {matchLabels: {app: drey}}
      containers:
        - name: drey
          image: drey
          args: [start]
          envFrom:
            # The second overrides the first, once it exists.
            - configMapRef: {name: drey-founders}
            - configMapRef: {name: drey-founded, optional: true}
          env:
            - name: DREY_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: DREY_ADVERTISE
              value: $(DREY_NAME).drey-nodes:9000
            # IPv6 and IPv4. Remove this variable if the kernel has no IPv6.
            - {name: DREY_LISTEN, value: "[::]:9000"}
            # A node that lost its volume rejoins with a new id, and copies the data from the
            # others.
            - {name: DREY_REPLACE_LOST, value: "true"}
            - name: DREY_CLUSTER_SECRET_FILE
              value: /run/secrets/drey/secret
          ports: [{name: drey, containerPort: 9000}]
          # A node with a large log reads it before it listens.
          startupProbe:
            httpGet: {path: /livez, port: drey}
            periodSeconds: 2
            failureThreshold: 43200
          # Checks only that the process answers. A restart does not help a node that waits for a
          # majority.
          livenessProbe:
            httpGet: {path: /livez, port: drey}
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: drey}
            periodSeconds: 2
            timeoutSeconds: 2
          resources:
            requests: {cpu: 500m, memory: 512Mi}
            limits: {memory: 2Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: secret, mountPath: /run/secrets/drey, readOnly: true}
      volumes:
        - name: secret
          secret: {secretName: drey-cluster, defaultMode: 0440}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        resources: {requests: {storage: 20Gi}}
