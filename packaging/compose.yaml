# Three Quorate controllers and three Apache Kafka brokers, without TLS or authentication. Clients on
# this host connect to 127.0.0.1:19092. Usage: docs/operating/containers.md
name: quorate

x-cluster: &cluster
  # For a cluster that you keep, set your own before the first start: `quorate random-uuid`.
  CLUSTER_ID: ${CLUSTER_ID:-cXVvcmF0ZS1jb21wb3NlMQ}
  KAFKA_CONTROLLER_QUORUM_VOTERS: 1@controller-1:9093,2@controller-2:9093,3@controller-3:9093
  KAFKA_CONTROLLER_LISTENER_NAMES: CONTROLLER
  KAFKA_LOG_DIRS: /var/lib/kafka/data
  KAFKA_DEFAULT_REPLICATION_FACTOR: 3
  KAFKA_MIN_INSYNC_REPLICAS: 2

x-controller-environment: &controller-environment
  <<: *cluster
  KAFKA_PROCESS_ROLES: controller
  KAFKA_LISTENERS: CONTROLLER://:9093
  KAFKA_QUORATE_HTTP_LISTENER: ":9404"

x-broker-environment: &broker-environment
  <<: *cluster
  KAFKA_PROCESS_ROLES: broker
  KAFKA_LISTENERS: INTERNAL://:9092,HOST://:9094
  KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: CONTROLLER:PLAINTEXT,INTERNAL:PLAINTEXT,HOST:PLAINTEXT
  KAFKA_INTER_BROKER_LISTENER_NAME: INTERNAL

x-controller: &controller
  # packaging/overlay, built on the brokers' image.
  image: kafka-quorate:4.4.0
  pull_policy: never
  restart: unless-stopped

x-broker: &broker
  image: docker.io/apache/kafka:4.4.0
  restart: unless-stopped
  # Compose then stops the brokers first, which a controlled shutdown needs.
  depends_on: [controller-1, controller-2, controller-3]

services:
  controller-1:
    <<: *controller
    hostname: controller-1
    environment:
      <<: *controller-environment
      KAFKA_NODE_ID: 1
    ports: ["127.0.0.1:19404:9404"]
    volumes: ["controller-1:/var/lib/kafka/data"]

  controller-2:
    <<: *controller
    hostname: controller-2
    environment:
      <<: *controller-environment
      KAFKA_NODE_ID: 2
    ports: ["127.0.0.1:29404:9404"]
    volumes: ["controller-2:/var/lib/kafka/data"]

  controller-3:
    <<: *controller
    hostname: controller-3
    environment:
      <<: *controller-environment
      KAFKA_NODE_ID: 3
    ports: ["127.0.0.1:39404:9404"]
    volumes: ["controller-3:/var/lib/kafka/data"]

  broker-1:
    <<: *broker
    hostname: broker-1
    environment:
      <<: *broker-environment
      KAFKA_NODE_ID: 11
      KAFKA_ADVERTISED_LISTENERS: INTERNAL://broker-1:9092,HOST://127.0.0.1:19092
    ports: ["127.0.0.1:19092:9094"]
    volumes: ["broker-1:/var/lib/kafka/data"]

  broker-2:
    <<: *broker
    hostname: broker-2
    environment:
      <<: *broker-environment
      KAFKA_NODE_ID: 12
      KAFKA_ADVERTISED_LISTENERS: INTERNAL://broker-2:9092,HOST://127.0.0.1:29092
    ports: ["127.0.0.1:29092:9094"]
    volumes: ["broker-2:/var/lib/kafka/data"]

  broker-3:
    <<: *broker
    hostname: broker-3
    environment:
      <<: *broker-environment
      KAFKA_NODE_ID: 13
      KAFKA_ADVERTISED_LISTENERS: INTERNAL://broker-3:9092,HOST://127.0.0.1:39092
    ports: ["127.0.0.1:39092:9094"]
    volumes: ["broker-3:/var/lib/kafka/data"]

volumes:
  controller-1:
  controller-2:
  controller-3:
  broker-1:
  broker-2:
  broker-3:
