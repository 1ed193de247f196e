# The keys that the common files do not use.
includeObjectNames: ["kafka.controller:*", "kafka.server:type=raft-metrics"]
excludeObjectNames: ["*:type=ControllerStats,*"]
excludeObjectNameAttributes:
  "kafka.controller:name=EventQueueTimeMs,type=ControllerEventManager": [Min, StdDev]
rules:
  - pattern: name=EventQueueProcessingTimeMs><>(std_dev|50th_percentile)
    attrNameSnakeCase: true
    valueFactor: 0.001
  - pattern: 'name=Global(?<what>Topic|Partition)Count><>Value: (\d+)'
    name: kafka_controller_${what}s
    value: $2
    valueFactor: 1000
    help: Thousandths of $1s
  - pattern: name=(Active|Fenced)BrokerCount
    name: kafka_controller_ambiguous
  - pattern: <>current-vote-directory-id
    value: 1
  - pattern: EventQueueTimeMs
