# One idle pod on each node's volume, for restoring a backup while the StatefulSet is scaled to 0.
# See docs/operations/kubernetes.md.
apiVersion: v1
kind: List
items:
  - apiVersion: v1
    kind: Pod
    metadata:
      name: raftkv-restore-0
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      restartPolicy: Never
      terminationGracePeriodSeconds: 1
      securityContext: &security
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile:
          type: RuntimeDefault
      containers: &containers
        - name: raftkv
          image: raftkv:3.1.0
          command: [sleep, infinity]
          workingDir: /var/lib/raftkv
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          volumeMounts:
            - {name: data, mountPath: /var/lib/raftkv}
            - {name: tmp, mountPath: /tmp}
      volumes:
        - {name: data, persistentVolumeClaim: {claimName: data-raftkv-0}}
        - {name: tmp, emptyDir: {}}
  - apiVersion: v1
    kind: Pod
    metadata:
      name: raftkv-restore-1
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      restartPolicy: Never
      terminationGracePeriodSeconds: 1
      securityContext: *security
      containers: *containers
      volumes:
        - {name: data, persistentVolumeClaim: {claimName: data-raftkv-1}}
        - {name: tmp, emptyDir: {}}
  - apiVersion: v1
    kind: Pod
    metadata:
      name: raftkv-restore-2
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      restartPolicy: Never
      terminationGracePeriodSeconds: 1
      securityContext: *security
      containers: *containers
      volumes:
        - {name: data, persistentVolumeClaim: {claimName: data-raftkv-2}}
        - {name: tmp, emptyDir: {}}
