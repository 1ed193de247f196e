# Three Quorate controllers. Usage: docs/operating/kubernetes.md
apiVersion: v1
kind: Service
metadata:
  name: quorate
spec:
  clusterIP: None
  # No pod is ready before the voters have found each other.
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: quorate
  ports:
    - {name: controller, port: 9093}
    - {name: http, port: 9404}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: quorate
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: quorate
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: quorate
spec:
  serviceName: quorate
  replicas: 3
  podManagementPolicy: Parallel
  selector:
    matchLabels:
      app.kubernetes.io/name: quorate
  template:
    metadata:
      labels:
        app.kubernetes.io/name: quorate
    spec:
      automountServiceAccountToken: false
      # The links of a Service named kafka would become KAFKA_* settings.
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 1000
        fsGroup: 1000
        seccompProfile: {type: RuntimeDefault}
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels:
                    app.kubernetes.io/name: quorate
      containers:
        - name: quorate
          image: registry.example.com/quorate
          args: [container]
          env:
            - name: NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
            - name: ORDINAL
              valueFrom: {fieldRef: {fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']"}}
            - name: DOMAIN
              value: quorate.$(NAMESPACE).svc
            - name: CLUSTER_ID
              valueFrom: {configMapKeyRef: {name: quorate, key: cluster-id}}
            # Pod 0 creates the cluster only if pods 1 and 2 respond and no pod has records.
            - name: QUORATE_NEW_CLUSTER
              value: unanimous
            # Not newer than your oldest broker.
            - name: QUORATE_RELEASE_VERSION
              value: "4.0"
            - name: KAFKA_PROCESS_ROLES
              value: controller
            - name: KAFKA_NODE_ID
              value: 900$(ORDINAL)
            - name: KAFKA_CONTROLLER_LISTENER_NAMES
              value: CONTROLLER
            - name: KAFKA_LISTENERS
              value: CONTROLLER://:9093
            - name: KAFKA_ADVERTISED_LISTENERS
              value: CONTROLLER://quorate-$(ORDINAL).$(DOMAIN):9093
            # The last name covers the pods that are added later.
            - name: KAFKA_CONTROLLER_QUORUM_BOOTSTRAP_SERVERS
              value: quorate-0.$(DOMAIN):9093,quorate-1.$(DOMAIN):9093,quorate-2.$(DOMAIN):9093,$(DOMAIN):9093
            - name: KAFKA_CONTROLLER_QUORUM_AUTO_JOIN_ENABLE
              value: "true"
            - name: KAFKA_LOG_DIRS
              value: /var/lib/kafka/data/metadata
            - name: KAFKA_QUORATE_HTTP_LISTENER
              value: ":9404"
          ports:
            - {name: controller, containerPort: 9093}
            - {name: http, containerPort: 9404}
          # With an empty volume, pod 0 opens no port until it has heard from the others.
          startupProbe:
            httpGet: {path: /live, port: http}
            periodSeconds: 2
            failureThreshold: 300
          livenessProbe:
            httpGet: {path: /live, port: http}
            periodSeconds: 10
          readinessProbe:
            httpGet: {path: /ready, port: http}
            periodSeconds: 5
            failureThreshold: 3
          resources:
            requests: {cpu: 250m, memory: 256Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /var/lib/kafka/data}
            - {name: config, mountPath: /opt/kafka/config}
      volumes:
        - name: config
          emptyDir: {medium: Memory}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 10Gi}
