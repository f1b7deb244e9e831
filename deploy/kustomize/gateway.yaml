# Made of deploy/chart by `npm run kustomize`.
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: ringfence
  namespace: ringfence
  labels:
    app.kubernetes.io/name: ringfence
    app.kubernetes.io/instance: ringfence
    app.kubernetes.io/version: "0.1.0"
---
# The gateway maps addresses to pods on every node, because rings span nodes. Services show which ClusterIPs lead to a ring.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: ringfence
  labels:
    app.kubernetes.io/name: ringfence
    app.kubernetes.io/instance: ringfence
    app.kubernetes.io/version: "0.1.0"
rules:
  - apiGroups: [ "" ]
    resources: [ pods, namespaces, services ]
    verbs: [ get, list, watch ]
  # The pods of rings that the selector does not fit, so that gossip about them can be taken out.
  - apiGroups: [ discovery.k8s.io ]
    resources: [ endpointslices ]
    verbs: [ list, watch ]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: ringfence
  labels:
    app.kubernetes.io/name: ringfence
    app.kubernetes.io/instance: ringfence
    app.kubernetes.io/version: "0.1.0"
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: ringfence
subjects:
  - kind: ServiceAccount
    name: ringfence
    namespace: ringfence
---
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: ringfence
  namespace: ringfence
  labels:
    app.kubernetes.io/name: ringfence
    app.kubernetes.io/instance: ringfence
    app.kubernetes.io/version: "0.1.0"
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: ringfence
      app.kubernetes.io/instance: ringfence
  # The new gateway opens the same ports in the same pods before the old one ends, so that no frame is lost.
  updateStrategy:
    rollingUpdate: { maxSurge: 1, maxUnavailable: 0 }
  template:
    metadata:
      labels:
        app.kubernetes.io/name: ringfence
        app.kubernetes.io/instance: ringfence
        app.kubernetes.io/version: "0.1.0"
      annotations:
        kubectl.kubernetes.io/default-container: gateway
    spec:
      serviceAccountName: ringfence
      nodeSelector:
        kubernetes.io/os: linux
      securityContext:
        seccompProfile: { type: RuntimeDefault }
      priorityClassName: "system-node-critical"
      tolerations:
        - operator: Exists
      initContainers:
        # The kubelet makes the folder, for root.
        - name: state
          image: "ringfence:0.1.0"
          imagePullPolicy: IfNotPresent
          command: [ chown, "7946:7946", /var/lib/ringfence ]
          securityContext:
            runAsUser: 0
            readOnlyRootFilesystem: true
            allowPrivilegeEscalation: false
            capabilities: { drop: [ ALL ], add: [ CHOWN ] }
          volumeMounts:
            - { name: state, mountPath: /var/lib/ringfence }
      containers:
        - name: gateway
          image: "ringfence:0.1.0"
          imagePullPolicy: IfNotPresent
          args: [ gateway, -c, /etc/ringfence/ringfence.yaml ]
          env:
            - name: NODE_NAME
              valueFrom: { fieldRef: { fieldPath: spec.nodeName } }
            - name: RINGFENCE_TOKEN
              valueFrom:
                secretKeyRef:
                  name: "ringfence"
                  key: "token"
                  optional: true
          ports:
            - { name: admin, containerPort: 9746 }
          livenessProbe:
            httpGet: { path: /healthz, port: admin }
            timeoutSeconds: 3
          readinessProbe:
            httpGet: { path: /readyz, port: admin }
            timeoutSeconds: 3
          resources:
            limits:
              memory: 1Gi
            requests:
              cpu: 50m
              memory: 256Mi
          securityContext:
            # The kernel rules in the pods let this user's traffic through.
            runAsUser: 7946
            runAsGroup: 7946
            readOnlyRootFilesystem: true
            # The non-root user gets its capabilities from file capabilities in the image.
            allowPrivilegeEscalation: true
            # SYS_ADMIN enters the network namespaces of pods, NET_RAW opens the fences' sockets there, NET_ADMIN installs the kernel rules, and DAC_READ_SEARCH reads the
            # results of network plugins.
            capabilities: { drop: [ ALL ], add: [ SYS_ADMIN, NET_RAW, NET_ADMIN, DAC_READ_SEARCH ] }
            # Where SELinux is on, no other type may enter the namespaces of pods.
            seLinuxOptions: { type: spc_t }
          volumeMounts:
            - { name: config, mountPath: /etc/ringfence, readOnly: true }
            - { name: state, mountPath: /var/lib/ringfence }
            - { name: netns, mountPath: /run/netns, readOnly: true, mountPropagation: HostToContainer }
            - { name: cni-results, mountPath: /var/lib/cni/results, readOnly: true }
      volumes:
        - name: config
          configMap: { name: "ringfence" }
        - name: state
          hostPath: { path: /var/lib/ringfence, type: DirectoryOrCreate }
        - name: netns
          hostPath: { path: /run/netns, type: Directory }
        - name: cni-results
          hostPath: { path: /var/lib/cni/results, type: DirectoryOrCreate }
