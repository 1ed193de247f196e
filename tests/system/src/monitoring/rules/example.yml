# In the style of the exporter's example for Kafka.
lowercaseOutputName: true

rules:
- pattern : "type=raft-metrics><>current-state: ([a-z-]+)"
  name: kafka_server_raft_metrics_current_state_info
  value: 1
  type: GAUGE
  labels:
    "state": "$1"
# The group takes in any further properties.
- pattern : kafka.server<type=((raft|node)-.+)><>([a-z-]+)-total
  name: kafka_server_$1_$3_total
  type: COUNTER
- pattern : kafka.server<type=((raft|node)-.+)><>([a-z-]+)
  name: kafka_server_$1_$3
  type: GAUGE
- pattern : kafka.controller<type=(.+), name=(.+)PerSec\w*><>Count
  name: kafka_controller_$1_$2_total
  type: COUNTER
- pattern : kafka.(controller|server)<type=(.+), name=(.+), (.+)=(.+)><>Value
  name: kafka_$1_$2_$3
  type: GAUGE
  labels: {"$4": "$5"}
- pattern : kafka.(controller|server)<type=(.+), name=(.+)><>Value
  name: kafka_$1_$2_$3
  type: GAUGE
- pattern : kafka.controller<type=(.+), name=(.+)><>(\d+)thPercentile
  name: kafka_controller_$1_$2
  type: GAUGE
  labels: {quantile: "0.$3"}
