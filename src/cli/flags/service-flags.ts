/** The flags of `service create` and `service update`. */
import type { Flag } from '../parser/command.ts'
import { CONTAINER_FLAGS, CONTAINER_LISTS } from './container-flags.ts'
import { RUN_OPTION_FLAGS } from './run-option-flags.ts'
import { TIMEOUT_FLAG, DETACH_FLAG } from '../progress-timeout.ts'
import { SCHEDULE_FLAGS } from './schedule-flags.ts'

/** Builds the `--update-*` or `--rollback-*` flags, which have the same form. */
function updateConfigFlags(kind: 'update' | 'rollback'): readonly Flag[] {
  const article = kind === 'update' ? 'an' : 'a'
  const verb = kind === 'update' ? 'updated' : 'rolled back'
  return [
    {
      name: `${kind}-parallelism`,
      kind: 'uint',
      help: `Maximum number of tasks ${verb} simultaneously (0 = all at once) (default 1)`,
    },
    { name: `${kind}-delay`, kind: 'duration', help: `Delay between ${kind}s (ns|us|ms|s|m|h)` },
    {
      name: `${kind}-failure-action`,
      kind: 'string',
      help:
        `Action on ${kind} failure ` +
        `("pause", "continue"${kind === 'update' ? ', "rollback"' : ''})`,
    },
    {
      name: `${kind}-monitor`,
      kind: 'duration',
      help: `Duration after each task ${kind} to monitor for failure (default 5s)`,
    },
    {
      name: `${kind}-max-failure-ratio`,
      kind: 'string',
      value: 'float',
      help: `Failure rate to tolerate during ${article} ${kind} (default 0)`,
    },
    {
      name: `${kind}-order`,
      kind: 'string',
      help: `Order of ${article} ${kind} ("start-first", "stop-first") (default "stop-first")`,
    },
  ]
}

/** The flags of `service create`, with the same names as in Docker. */
export const SERVICE_FLAGS: readonly Flag[] = [
  ...updateConfigFlags('update'),
  ...updateConfigFlags('rollback'),
  { name: 'name', kind: 'string', help: 'Service name' },
  { name: 'replicas', kind: 'uint', help: 'Number of tasks' },
  {
    name: 'mode',
    kind: 'string',
    help: 'Mode: "replicated" (default), "global", "replicated-job" or "global-job"',
  },
  {
    name: 'max-concurrent',
    kind: 'uint',
    help: 'Number of job tasks to run concurrently (default equal to --replicas)',
  },
  ...SCHEDULE_FLAGS,
  {
    name: 'publish',
    short: 'p',
    kind: 'list',
    value: 'port',
    help:
      'Publish a port as a node port: [IP-OR-SUBNET:]8080:80[/udp], or ' +
      'published=8080,target=80[,mode=host][,host_ip=IP-OR-SUBNET]',
  },
  { name: 'env', short: 'e', kind: 'list', help: 'Set environment variables' },
  { name: 'env-file', kind: 'list', help: 'Read in a file of environment variables' },
  { name: 'label', short: 'l', kind: 'list', help: 'Service labels' },
  { name: 'container-label', kind: 'list', help: 'Container labels' },
  {
    name: 'mount',
    kind: 'list',
    value: 'mount',
    help:
      'Attach a filesystem mount to the service: ' +
      'type=bind|volume|tmpfs,source=/path|name,target=/path[,readonly]',
  },
  ...(['secret', 'config'] as const).map((kind) => ({
    name: kind,
    kind: 'list' as const,
    value: kind,
    help:
      `Specify ${kind}s to expose to the service: NAME, or ` +
      'source=NAME[,target=PATH][,uid=0][,gid=0][,mode=0444]',
  })),
  { name: 'constraint', kind: 'list', help: 'Placement constraints' },
  { name: 'placement-pref', kind: 'list', value: 'pref', help: 'Add a placement preference' },
  {
    name: 'replicas-max-per-node',
    kind: 'uint',
    help: 'Maximum number of tasks per node (default 0 = unlimited)',
  },
  { name: 'limit-cpu', kind: 'decimal', help: 'Limit CPUs' },
  { name: 'limit-memory', kind: 'bytes', help: 'Limit memory' },
  {
    name: 'memory-swap',
    kind: 'string',
    value: 'bytes',
    help: 'Swap in addition to --limit-memory (default the same amount, -1 for unlimited)',
  },
  {
    name: 'memory-swappiness',
    kind: 'string',
    value: 'int',
    help: 'Swappiness from 0 to 100 (cgroup v1 only)',
  },
  {
    name: 'limit-pids',
    kind: 'uint',
    help: 'Limit maximum number of processes (default 0 = unlimited)',
  },
  { name: 'reserve-cpu', kind: 'decimal', help: 'Reserve CPUs' },
  { name: 'reserve-memory', kind: 'bytes', help: 'Reserve memory' },
  {
    name: 'generic-resource',
    kind: 'list',
    value: 'kind=number',
    help: 'Reserve a user-defined resource, such as gpu=1',
  },
  {
    name: 'restart-condition',
    kind: 'string',
    help: 'Restart when condition is met ("none", "on-failure", "any") (default "any")',
  },
  {
    name: 'restart-delay',
    kind: 'duration',
    help: 'Delay between restart attempts (ns|us|ms|s|m|h) (default 5s)',
  },
  {
    name: 'restart-max-attempts',
    kind: 'uint',
    help: 'Maximum number of restarts before giving up',
  },
  {
    name: 'restart-window',
    kind: 'duration',
    help: 'Window used to evaluate the restart policy (ns|us|ms|s|m|h)',
  },
  { name: 'hostname', kind: 'string', help: 'Container hostname' },
  {
    name: 'user',
    short: 'u',
    kind: 'string',
    help: 'Username or UID (format: <name|uid>[:<group|gid>])',
  },
  { name: 'workdir', short: 'w', kind: 'string', help: 'Working directory inside the container' },
  {
    name: 'entrypoint',
    kind: 'string',
    value: 'command',
    help: 'Overwrite the default ENTRYPOINT of the image',
  },
  { name: 'init', kind: 'boolean', help: 'Use an init inside each service container' },
  {
    name: 'read-only',
    kind: 'boolean',
    help: "Mount the container's root filesystem as read only",
  },
  { name: 'tty', short: 't', kind: 'boolean', help: 'Allocate a pseudo-TTY' },
  { name: 'stop-signal', kind: 'string', help: 'Signal to stop the container' },
  {
    name: 'stop-grace-period',
    kind: 'duration',
    help: 'Time to wait before force killing a container (ns|us|ms|s|m|h) (default 10s)',
  },
  { name: 'health-cmd', kind: 'string', help: 'Command to run to check health' },
  {
    name: 'health-interval',
    kind: 'duration',
    help: 'Time between running the check (ns|us|ms|s|m|h) (default 30s)',
  },
  {
    name: 'health-retries',
    kind: 'uint',
    help: 'Consecutive failures needed to report unhealthy (default 3)',
  },
  {
    name: 'health-start-interval',
    kind: 'duration',
    help: 'Time between running the check during the start period (ns|us|ms|s|m|h) (default 5s)',
  },
  {
    name: 'health-start-period',
    kind: 'duration',
    help:
      'Start period for the container to initialize before counting retries towards unstable ' +
      '(ns|us|ms|s|m|h) (default 0s)',
  },
  {
    name: 'health-timeout',
    kind: 'duration',
    help: 'Maximum time to allow one check to run (ns|us|ms|s|m|h) (default 30s)',
  },
  {
    name: 'no-healthcheck',
    kind: 'boolean',
    help: 'Disable any container-specified HEALTHCHECK',
  },
  {
    name: 'endpoint-mode',
    kind: 'string',
    help: 'Endpoint mode ("vip", "dnsrr") (default "vip")',
  },
  ...CONTAINER_LISTS.map(({ name, help }) => {
    return { name, kind: 'list' as const, help: `Set ${help}` }
  }),
  ...CONTAINER_FLAGS,
  ...RUN_OPTION_FLAGS,
  { name: 'cap-add', kind: 'list', help: 'Add Linux capabilities' },
  { name: 'cap-drop', kind: 'list', help: 'Drop Linux capabilities' },
  {
    name: 'network',
    kind: 'list',
    value: 'network',
    help: 'Network attachments: NAME, or name=NAME,alias=ALIAS',
  },
  {
    name: 'with-registry-auth',
    kind: 'boolean',
    help: "Send registry credentials (from skein login) to the swarm's nodes",
  },
  DETACH_FLAG,
  { name: 'quiet', short: 'q', kind: 'boolean', help: 'Suppress progress output' },
  TIMEOUT_FLAG,
]

/** Builds the `-add` and `-rm` flags for one list. */
function listFlags(
  name: string,
  noun: string,
  removal: { readonly value: string },
): readonly Flag[] {
  return [
    { name: `${name}-add`, kind: 'list', help: `Add or update ${noun}` },
    { name: `${name}-rm`, kind: 'list', value: removal.value, help: `Remove ${noun}` },
  ]
}

/** Flags of `service create` that do not apply to an existing service in the same form. */
const CREATE_ONLY: ReadonlySet<string> = new Set([
  'name',
  'mode',
  'publish',
  'env',
  'env-file',
  'label',
  'container-label',
  'mount',
  'secret',
  'config',
  'constraint',
  'placement-pref',
  'generic-resource',
  'device',
  'device-cgroup-rule',
  'network',
  ...CONTAINER_LISTS.map(({ name }) => name),
])

/** The flags of `service update`. */
export const SERVICE_UPDATE_FLAGS: readonly Flag[] = [
  { name: 'image', kind: 'string', help: 'Service image tag' },
  { name: 'args', kind: 'string', value: 'command', help: 'Service command args' },
  { name: 'force', kind: 'boolean', help: 'Force update even if no changes require it' },
  { name: 'rollback', kind: 'boolean', help: 'Rollback to previous specification' },
  ...listFlags('env', 'an environment variable', { value: 'name' }),
  ...listFlags('label', 'a service label', { value: 'key' }),
  ...listFlags('container-label', 'a container label', { value: 'key' }),
  ...listFlags('publish', 'a published port', { value: 'target port' }),
  ...listFlags('network', 'a network', { value: 'network' }),
  ...listFlags('mount', 'a mount on a service', { value: 'target' }),
  ...listFlags('secret', 'a secret', { value: 'secret' }),
  ...listFlags('config', 'a config', { value: 'config' }),
  ...listFlags('constraint', 'a placement constraint', { value: 'constraint' }),
  ...listFlags('placement-pref', 'a placement preference', { value: 'pref' }),
  ...listFlags('generic-resource', 'a reserved resource', { value: 'kind' }),
  ...listFlags('device', 'a device', { value: 'path' }),
  ...listFlags('device-cgroup-rule', 'a device cgroup rule', { value: 'rule' }),
  ...CONTAINER_LISTS.flatMap(({ name, help, removeBy }) =>
    listFlags(name, help, { value: removeBy }),
  ),
  ...SERVICE_FLAGS.filter(({ name }) => !CREATE_ONLY.has(name)),
]
