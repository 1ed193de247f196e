name: Keep the logs
description: Uploads what failed checks have left
inputs:
  name: {description: The name of the job, required: true}
runs:
  using: composite
  steps:
    - uses: actions/upload-artifact@v7
      with:
        name: logs-${{ inputs.name }}
        path: |
          target/suites/*/*.log
          target/suites/*/times.txt
          target/system/**/*.log
          target/system/**/*.txt
          target/kill-loop/**/*.log
          target/sim/[0-9]*
          target/fuzz/found
