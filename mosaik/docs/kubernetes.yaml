# Three nodes of a program with `#[mosaik::main]`, with its groups and collections on disk.
# It is checked against Kubernetes' schema; no cluster has run it.
#
# First make the network's secret:
#
#   head -c 16 /dev/urandom | base64 > network-secret
#   kubectl create secret generic my-app --from-file=network-secret
apiVersion: v1
kind: Service
metadata:
  name: my-app
spec:
  # Headless: its name resolves to the addresses of all pods.
  clusterIP: None
  # A pod becomes ready only after it has found the others, so it needs their addresses before that.
  publishNotReadyAddresses: true
  selector:
    app: my-app
  ports:
    - name: mosaik
      port: 4700
      protocol: UDP
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: my-app
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app: my-app
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: my-app
spec:
  serviceName: my-app
  replicas: 3
  # No member of a strict group is ready alone, so the pods must start together.
  podManagementPolicy: Parallel
  # With that, a rolling update would replace a pod while another is down, and ignore the disruption
  # budget. Evict the pods instead, as "On Kubernetes" in deploying.md shows.
  updateStrategy:
    type: OnDelete
  selector:
    matchLabels:
      app: my-app
  template:
    metadata:
      labels:
        app: my-app
    spec:
      # Longer than MOSAIK_SHUTDOWN_DELAY and MOSAIK_SHUTDOWN_TIMEOUT together.
      terminationGracePeriodSeconds: 35
      # Kubernetes would set MOSAIK_* variables for a Service whose name begins with `mosaik`.
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        # Lets this user write the volume and read the secret, which belongs to root.
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels:
                    app: my-app
      containers:
        - name: my-app
          image: registry.example.org/my-app:1.0.0
          # In place of the image's entry point, whose flags would override the variables.
          command: [my-app]
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - name: MOSAIK_LABEL
              value: name=$(POD_NAME)
            - name: MOSAIK_BIND
              value: 0.0.0.0:4700
            - name: MOSAIK_PROMETHEUS_ADDR
              value: 0.0.0.0:9100
            - name: MOSAIK_OFFLINE
              value: "true"
            - name: MOSAIK_MDNS
              value: "false"
            - name: MOSAIK_BOOTSTRAP
              value: my-app:4700
            - name: MOSAIK_NETWORK_SECRET_FILE
              value: /keys/network-secret
            - name: MOSAIK_DATA_DIR
              value: /data
            # Services and ingresses learn of the stop meanwhile.
            - name: MOSAIK_SHUTDOWN_DELAY
              value: 5s
            - name: MOSAIK_SHUTDOWN_TIMEOUT
              value: 25s
          ports:
            - name: mosaik
              containerPort: 4700
              protocol: UDP
            - name: http
              containerPort: 9100
          # Allows five minutes for opening a large log.
          startupProbe:
            httpGet:
              path: /healthz
              port: http
            periodSeconds: 2
            failureThreshold: 150
          livenessProbe:
            httpGet:
              path: /healthz
              port: http
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet:
              path: /readyz
              port: http
            periodSeconds: 2
            timeoutSeconds: 2
          volumeMounts:
            - name: keys
              mountPath: /keys
              readOnly: true
            - name: data
              mountPath: /data
      volumes:
        - name: keys
          secret:
            secretName: my-app
            # 0440
            defaultMode: 288
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests:
            storage: 10Gi
