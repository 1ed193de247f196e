---
# In the style of Confluent's files: cached rules, few types, and a list of excluded MBeans.
startDelaySeconds: 0
lowercaseOutputName: true
lowercaseOutputLabelNames: true
blacklistObjectNames:
  - "java.*:*"
  - "kafka.network:*"
  - "kafka.*:type=SnapshotEmitter,name=*Bytes"
  - "kafka.server:type=*,listener=*,networkProcessor=*"
rules:
  - pattern: kafka.(\w+)<type=(\w+), name=(\w+), (\w+)=(.+)><>(Value|Count)
    name: kafka_$1_$2_$3
    cache: true
    labels:
      "$4": "$5"
  - pattern: kafka.(\w+)<type=(\w+), name=(\w+)><>(Value|Count)
    name: kafka_$1_$2_$3
  # The count above has the same name and another type.
  - pattern: kafka.(\w+)<type=(\w+), name=(\w+)><>(\d+)thPercentile
    name: kafka_$1_$2_$3
    type: GAUGE
    cache: true
    labels:
      quantile: "0.$4"
  - pattern: kafka.server<type=(raft.*)><>(.+):(.*)
    name: kafka_server_$1_$2
    type: GAUGE
    cache: true
