admission:
  privileged: enforce
  root-user: warn
