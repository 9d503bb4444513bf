# A policy for a swarm that runs the stack "shop". To see what it would refuse, and then to use it:
#
#   skein policy check examples/policy.yml
#   skein policy apply examples/policy.yml
#
# Every rule is optional. docs/reference/policy.md describes them.

admission:
  # Images need a signature from "skein trust sign", or from a key listed under cosign-keys.
  signatures: warn
  registries:
    mode: warn
    allow: [docker.io/library, ghcr.io/acme]
  privileged: enforce
  devices:
    mode: enforce
    except:
      stacks: [sensors]
  host-network: enforce
  capabilities:
    mode: enforce
    allow: [NET_BIND_SERVICE]
  root-user: warn
  bind-mounts:
    mode: enforce
    allow: [/srv, /etc/localtime]
  limits:
    mode: warn
    require: [memory]
    except:
      containers: true

network:
  # Only the API may connect to the database, which may not connect to anything outside the swarm.
  - name: database
    mode: enforce
    target:
      services: [shop_db]
    from:
      services: [shop_api]
    to: []
  - name: payments
    mode: warn
    target:
      services: [shop_api]
    to:
      - 192.0.2.7:443
      - 192.0.2.0/24:8000-8100/udp
      - '[2001:db8::1]:443'
