name: Feature request
description: Skein cannot do something that you need.
body:
  - type: textarea
    id: goal
    attributes:
      label: What are you trying to do?
      description: Describe your machines, their links, and how you do it today.
    validations:
      required: true
