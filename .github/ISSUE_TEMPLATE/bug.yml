name: Bug report
description: Skein fails, or reports something that is not true.
body:
  - type: markdown
    attributes:
      value: Do not report a vulnerability here. See SECURITY.md instead.
  - type: textarea
    id: steps
    attributes:
      label: What did you do, and what happened?
      description: Include the commands, their output and what you expected.
    validations:
      required: true
  - type: textarea
    id: version
    attributes:
      label: Output of "skein version"
      render: text
    validations:
      required: true
  - type: textarea
    id: diagnosis
    attributes:
      label: State of the swarm
      description: >-
        Attach the file that "skein support-bundle" writes. It has no secrets, but it shows the
        names and addresses of your nodes and services, so look at it first.
