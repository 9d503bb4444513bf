/** The flags of `skein run`, with the same names as in Docker. */
import type { Flag } from '../parser/command.ts'
import { SERVICE_FLAGS } from './service-flags.ts'

/** Flags that have the same syntax and description as in `service create`. */
const SHARED_WITH_SERVICES: ReadonlySet<string> = new Set([
  'cap-add',
  'cap-drop',
  'dns',
  'dns-option',
  'dns-search',
  'env',
  'env-file',
  'health-cmd',
  'health-interval',
  'health-retries',
  'health-start-interval',
  'health-start-period',
  'health-timeout',
  'log-opt',
  'memory-swappiness',
  'no-healthcheck',
  'oom-score-adj',
  'read-only',
  'stop-signal',
  'sysctl',
  'tty',
  'ulimit',
  'user',
  'workdir',
])

export const DETACH_KEYS_FLAG: Flag = {
  name: 'detach-keys',
  kind: 'string',
  help: 'Override the key sequence for detaching from a container',
}

/** Flags that control the command rather than the container. */
const CLIENT_FLAGS: readonly Flag[] = [
  { name: 'attach', short: 'a', kind: 'list', help: 'Attach to STDIN, STDOUT or STDERR' },
  { name: 'cidfile', kind: 'string', help: 'Write the container ID to a new file' },
  { name: 'detach', short: 'd', kind: 'boolean', help: 'Run in the background and print the ID' },
  DETACH_KEYS_FLAG,
  { name: 'platform', kind: 'string', help: 'Require this platform, such as linux/arm64' },
  {
    name: 'pull',
    kind: 'string',
    help: 'When to pull the image: "always", "missing" (default: if no node has it) or "never"',
  },
  { name: 'quiet', short: 'q', kind: 'boolean', help: 'Suppress the pull output' },
  { name: 'sig-proxy', kind: 'boolean', help: 'Forward signals to the container (default true)' },
]

const NETWORK_FLAGS: readonly Flag[] = [
  { name: 'add-host', kind: 'list', help: 'Add a host-to-IP mapping (host:ip)' },
  { name: 'domainname', kind: 'string', help: 'Container NIS domain name' },
  { name: 'expose', kind: 'list', help: 'Expose a port or a range of ports' },
  { name: 'hostname', short: 'h', kind: 'string', help: 'Container hostname' },
  { name: 'ip', kind: 'string', help: 'IPv4 address on the first network' },
  { name: 'ip6', kind: 'string', help: 'IPv6 address on the first network' },
  { name: 'link', kind: 'list', value: 'name[:alias]', help: 'Add a link to another container' },
  { name: 'link-local-ip', kind: 'list', help: 'Link-local address on the first network' },
  { name: 'mac-address', kind: 'string', help: 'MAC address on the first network' },
  { name: 'net', kind: 'list', value: 'network', help: 'Same as --network' },
  {
    name: 'network',
    kind: 'list',
    value: 'network',
    help:
      'Connect to a network: NAME, or name=NAME followed by any of alias, ip, ip6, ' +
      'link-local-ip, mac-address, gw-priority and driver-opt as ,KEY=VALUE',
  },
  { name: 'network-alias', kind: 'list', help: 'Add an alias on the first network' },
  {
    name: 'publish',
    short: 'p',
    kind: 'list',
    value: 'port',
    help: 'Publish a port on this node: [[ADDRESS:]8080:]80[/udp]',
  },
  {
    name: 'publish-all',
    short: 'P',
    kind: 'boolean',
    help: 'Publish all exposed ports on random ports',
  },
]

const STORAGE_FLAGS: readonly Flag[] = [
  {
    name: 'mount',
    kind: 'list',
    value: 'mount',
    help: 'Attach a filesystem mount: type=bind|volume|tmpfs,source=/path|name,target=/path',
  },
  { name: 'tmpfs', kind: 'list', help: 'Mount a tmpfs directory: /path[:OPTIONS]' },
  {
    name: 'volume',
    short: 'v',
    kind: 'list',
    help: 'Mount a volume or a path of the node: [SOURCE:]/path[:ro]',
  },
  { name: 'volumes-from', kind: 'list', help: 'Mount the volumes of another container' },
]

const LIMIT_FLAGS: readonly Flag[] = [
  { name: 'blkio-weight', kind: 'uint', help: 'Relative block I/O weight (10 to 1000)' },
  { name: 'blkio-weight-device', kind: 'list', help: 'Relative weight on a disk: /dev/sda:100' },
  { name: 'cgroup-parent', kind: 'string', help: 'Parent cgroup for the container' },
  { name: 'cpu-period', kind: 'uint', help: 'CPU scheduler period in microseconds' },
  { name: 'cpu-quota', kind: 'string', value: 'int', help: 'CPU microseconds per period' },
  { name: 'cpu-shares', short: 'c', kind: 'uint', help: 'Relative CPU weight' },
  { name: 'cpus', kind: 'decimal', help: 'Number of CPUs' },
  { name: 'cpuset-cpus', kind: 'string', help: 'CPUs to run on (0-3, 0,1)' },
  { name: 'cpuset-mems', kind: 'string', help: 'Memory nodes to use (0-3, 0,1)' },
  { name: 'device-read-bps', kind: 'list', help: 'Limit bytes read per second: /dev/sda:10mb' },
  { name: 'device-read-iops', kind: 'list', help: 'Limit reads per second: /dev/sda:100' },
  { name: 'device-write-bps', kind: 'list', help: 'Limit bytes written per second: /dev/sda:10mb' },
  { name: 'device-write-iops', kind: 'list', help: 'Limit writes per second: /dev/sda:100' },
  { name: 'memory', short: 'm', kind: 'bytes', help: 'Memory limit' },
  { name: 'memory-reservation', kind: 'bytes', help: 'Memory soft limit' },
  {
    name: 'memory-swap',
    kind: 'string',
    value: 'bytes',
    help: 'Limit on memory plus swap (default twice --memory, -1 for unlimited swap)',
  },
  { name: 'oom-kill-disable', kind: 'boolean', help: 'Disable the OOM killer (cgroup v1 only)' },
  { name: 'pids-limit', kind: 'string', value: 'int', help: 'Process limit (-1 for unlimited)' },
  { name: 'shm-size', kind: 'bytes', help: 'Size of /dev/shm' },
]

const ISOLATION_FLAGS: readonly Flag[] = [
  { name: 'cgroupns', kind: 'string', help: 'Cgroup namespace: "host" or "private"' },
  {
    name: 'device',
    kind: 'list',
    help: 'Add a device of the node: /dev/NAME[:/path][:rwm] or VENDOR/CLASS=NAME',
  },
  { name: 'device-cgroup-rule', kind: 'list', help: 'Add a rule to the allowed devices' },
  { name: 'gpus', kind: 'list', help: 'Add GPUs of the node: "all", a number or device=ID' },
  { name: 'group-add', kind: 'list', help: 'Add supplementary groups' },
  { name: 'ipc', kind: 'string', help: 'IPC namespace: "host" or "container:NAME"' },
  { name: 'pid', kind: 'string', help: 'PID namespace: "host" or "container:NAME"' },
  { name: 'privileged', kind: 'boolean', help: 'Give the container all privileges of the daemon' },
  { name: 'runtime', kind: 'string', help: 'Runtime to use for this container' },
  { name: 'security-opt', kind: 'list', help: 'Security options, such as no-new-privileges' },
  { name: 'userns', kind: 'string', help: 'User namespace: "host" or "remap"' },
  { name: 'uts', kind: 'string', help: 'UTS namespace: "host"' },
]

export const RUN_FLAGS: readonly Flag[] = [
  ...SERVICE_FLAGS.filter(({ name }) => SHARED_WITH_SERVICES.has(name)),
  ...CLIENT_FLAGS,
  ...NETWORK_FLAGS,
  ...STORAGE_FLAGS,
  ...LIMIT_FLAGS,
  ...ISOLATION_FLAGS,
  { name: 'annotation', kind: 'list', help: 'Add an annotation for the OCI runtime' },
  { name: 'entrypoint', kind: 'string', help: 'Overwrite the default ENTRYPOINT of the image' },
  { name: 'init', kind: 'boolean', help: 'Run an init that forwards signals and reaps processes' },
  { name: 'interactive', short: 'i', kind: 'boolean', help: 'Keep STDIN open' },
  { name: 'label', short: 'l', kind: 'list', help: 'Set container labels' },
  { name: 'label-file', kind: 'list', help: 'Read in a file of labels' },
  { name: 'log-driver', kind: 'string', help: 'Logging driver for the container' },
  { name: 'name', kind: 'string', help: 'Container name' },
  {
    name: 'restart',
    kind: 'string',
    help: 'Restart policy: "no" (default), "on-failure[:COUNT]", "always" or "unless-stopped"',
  },
  { name: 'rm', kind: 'boolean', help: 'Remove the container and its anonymous volumes on exit' },
  {
    name: 'stop-timeout',
    kind: 'string',
    value: 'int',
    help: 'Seconds to wait before killing a stopping container (default 10)',
  },
]
