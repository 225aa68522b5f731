# Three nodes with TLS and a password. The secrets raftkv-0, raftkv-1 and raftkv-2 hold the nodes' directories from
# `raftkv init`. See docs/operations/kubernetes.md. Generated from deploy/helm/raftkv by `python -m tests.deploy.chart`.
# A ready pod can be evicted only while all others are ready.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: "raftkv"
  labels:
    app.kubernetes.io/name: "raftkv"
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: "raftkv"
---
# Gives each pod a host name.
apiVersion: v1
kind: Service
metadata:
  name: "raftkv"
  labels:
    app.kubernetes.io/name: "raftkv"
spec:
  clusterIP: None
  # Nodes must find each other in order to become ready.
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: "raftkv"
  ports:
    - {name: client, port: 7001}
    - {name: peer, port: 7101}
    - {name: admin, port: 7201}
---
# Leads clients to a ready pod.
apiVersion: v1
kind: Service
metadata:
  name: raftkv-client
  labels:
    app.kubernetes.io/name: "raftkv"
spec:
  selector:
    app.kubernetes.io/name: "raftkv"
  ports:
    - {name: client, port: 7001}
---
# Has no address once all pods are being deleted, which ends their preStop hooks.
apiVersion: v1
kind: Service
metadata:
  name: raftkv-ready
  labels:
    app.kubernetes.io/name: "raftkv"
spec:
  clusterIP: None
  selector:
    app.kubernetes.io/name: "raftkv"
  ports:
    - {name: client, port: 7001}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: "raftkv"
  labels:
    app.kubernetes.io/name: "raftkv"
spec:
  serviceName: "raftkv"
  replicas: 3
  # No node is ready without a quorum, so all must start together.
  podManagementPolicy: Parallel
  updateStrategy:
    type: RollingUpdate
    # With this, a pod that you delete during an update returns with the new template.
    rollingUpdate: {partition: 0}
  minReadySeconds: 10
  selector:
    matchLabels:
      app.kubernetes.io/name: "raftkv"
  template:
    metadata:
      labels:
        app.kubernetes.io/name: "raftkv"
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      # The longest that the preStop hook waits for the repair of another pod.
      terminationGracePeriodSeconds: 604800
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile:
          type: RuntimeDefault
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
          - labelSelector:
              matchLabels:
                app.kubernetes.io/name: raftkv
            topologyKey: kubernetes.io/hostname
      containers:
        - name: raftkv
          image: "raftkv:3.1.0"
          envFrom:
            # Create this to give all pods further RAFTKV_* variables.
            - configMapRef: {name: "raftkv", optional: true}
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - name: POD_NAMESPACE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.namespace
          # A new pod's name may still resolve to its old address, so the node listens at all IPv4 and IPv6 addresses.
          args:
            - node
            - --config=/etc/raftkv/$(POD_NAME)/raftkv.toml
            - --data-dir=/var/lib/raftkv/data
            - --client=*:7001
            - --peer=*:7101
            - --admin=*:7201
            - --advertise-client=$(POD_NAME).raftkv.$(POD_NAMESPACE).svc:7001
            - --advertise-peer=$(POD_NAME).raftkv.$(POD_NAMESPACE).svc:7101
            - --log-format=json
          ports:
            - {name: client, containerPort: 7001}
            - {name: peer, containerPort: 7101}
            - {name: admin, containerPort: 7201}
          # An update deletes this pod even while another is down. The hook keeps the node running while the majority needs it.
          lifecycle:
            preStop:
              exec:
                command:
                  - sh
                  - -c
                  - exec python -m raftkv_cli.pre_stop "$POD_NAME" https://127.0.0.1:7201/status "raftkv-ready.$POD_NAMESPACE.svc"
          # /livez does not depend on other nodes, so the loss of a quorum restarts nothing.
          startupProbe:
            httpGet: {path: /livez, port: admin, scheme: HTTPS}
            periodSeconds: 2
            timeoutSeconds: 5
            failureThreshold: 300
            terminationGracePeriodSeconds: 60
          livenessProbe:
            httpGet: {path: /livez, port: admin, scheme: HTTPS}
            periodSeconds: 10
            timeoutSeconds: 10
            failureThreshold: 6
            terminationGracePeriodSeconds: 60
          readinessProbe:
            httpGet: {path: /readyz, port: admin, scheme: HTTPS}
            periodSeconds: 2
            timeoutSeconds: 5
            failureThreshold: 3
          resources:
            requests:
              cpu: "1"
              memory: 2Gi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          volumeMounts:
            - {name: data, mountPath: /var/lib/raftkv}
            - {name: tmp, mountPath: /tmp}
            - {name: raftkv-0, mountPath: /etc/raftkv/raftkv-0, readOnly: true}
            - {name: raftkv-1, mountPath: /etc/raftkv/raftkv-1, readOnly: true}
            - {name: raftkv-2, mountPath: /etc/raftkv/raftkv-2, readOnly: true}
      volumes:
        - name: tmp
          emptyDir: {}
        - name: raftkv-0
          secret: {secretName: raftkv-0, defaultMode: 0440}
        - name: raftkv-1
          secret: {secretName: raftkv-1, defaultMode: 0440}
        - name: raftkv-2
          secret: {secretName: raftkv-2, defaultMode: 0440}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests:
            storage: 20Gi
