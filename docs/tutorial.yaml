# Two rings of two Alertmanagers for docs/start/tutorial.md. Their pods have the labels and port names of Alertmanager's Helm chart.
apiVersion: v1
kind: Namespace
metadata: { name: tutorial }
---
# The addresses that blue's members dial: those of the pods with the label dialled-by-blue.
apiVersion: v1
kind: Service
metadata: { name: blue, namespace: tutorial }
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: { dialled-by-blue: "true" }
  ports: [{ port: 9094 }]
---
apiVersion: apps/v1
kind: StatefulSet
metadata: { name: blue, namespace: tutorial }
spec:
  replicas: 2
  serviceName: blue
  selector:
    matchLabels: { app.kubernetes.io/instance: blue }
  template:
    metadata:
      labels: { app.kubernetes.io/name: alertmanager, app.kubernetes.io/instance: blue, dialled-by-blue: "true" }
    spec:
      containers:
        - name: alertmanager
          image: prom/alertmanager:v0.25.0
          args:
            - --config.file=/etc/alertmanager/alertmanager.yml
            - --storage.path=/alertmanager
            - --cluster.advertise-address=[$(POD_IP)]:9094
            - --cluster.peer=blue:9094
          env:
            - { name: POD_IP, valueFrom: { fieldRef: { fieldPath: status.podIP } } }
          ports:
            - { name: clusterpeer-tcp, containerPort: 9094 }
            - { name: clusterpeer-udp, containerPort: 9094, protocol: UDP }
          resources:
            requests: { cpu: 50m, memory: 32Mi }
---
# The addresses that green's members dial: those of the pods with the label dialled-by-green.
apiVersion: v1
kind: Service
metadata: { name: green, namespace: tutorial }
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: { dialled-by-green: "true" }
  ports: [{ port: 9094 }]
---
apiVersion: apps/v1
kind: StatefulSet
metadata: { name: green, namespace: tutorial }
spec:
  replicas: 2
  serviceName: green
  selector:
    matchLabels: { app.kubernetes.io/instance: green }
  template:
    metadata:
      labels: { app.kubernetes.io/name: alertmanager, app.kubernetes.io/instance: green, dialled-by-green: "true" }
    spec:
      containers:
        - name: alertmanager
          image: prom/alertmanager:v0.25.0
          args:
            - --config.file=/etc/alertmanager/alertmanager.yml
            - --storage.path=/alertmanager
            - --cluster.advertise-address=[$(POD_IP)]:9094
            - --cluster.peer=green:9094
          env:
            - { name: POD_IP, valueFrom: { fieldRef: { fieldPath: status.podIP } } }
          ports:
            - { name: clusterpeer-tcp, containerPort: 9094 }
            - { name: clusterpeer-udp, containerPort: 9094, protocol: UDP }
          resources:
            requests: { cpu: 50m, memory: 32Mi }
