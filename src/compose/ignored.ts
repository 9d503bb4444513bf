/**
 * Options that a service of a swarm does not have: which are passed over with a message, and which
 * are refused, since what people mean by them has another place. The messages are Docker's.
 * Source: docker/cli `cli/compose/types/types.go`.
 */
import type { Service } from './service-schema.ts'

/** Passed over; nobody needs to do anything about them. */
const NEEDLESS: Readonly<Record<string, string>> = {
  container_name: 'Setting the container name is not supported.',
  expose:
    "Exposing ports is unnecessary - services on the same network can access each other's " +
    'containers on any port.',
}

/** Passed over, with a difference that users may notice. */
const UNSUPPORTED: readonly string[] = [
  'annotations',
  'attach',
  'blkio_config',
  'build',
  'cgroup',
  'cgroup_parent',
  'cgroupns_mode',
  'develop',
  'device_cgroup_rules',
  'devices',
  'domainname',
  'external_links',
  'gpus',
  'ipc',
  'label_file',
  'links',
  'mac_address',
  'network_mode',
  'pid',
  'platform',
  'post_start',
  'pre_stop',
  'privileged',
  'pull_policy',
  'runtime',
  'security_opt',
  'shm_size',
  'storage_opt',
  'tmpfs',
  'userns_mode',
  'uts',
]

const LIMITS = 'Set resource limits using deploy.resources'

/** Refused. */
export const FORBIDDEN: Readonly<Record<string, string>> = {
  extends:
    'Support for `extends` is not implemented. An anchor (&name) with "<<: *name" shares options ' +
    'within a file, a second file (-c) or `include` between files.',
  volume_driver:
    'Instead of setting the volume driver on the service, define a volume using the top-level ' +
    '`volumes` option and specify the driver there.',
  volumes_from:
    'To share a volume between services, define it using the top-level `volumes` option and ' +
    'reference it from each service that shares it using the service-level `volumes` option.',
  cpu_count: LIMITS,
  cpu_percent: LIMITS,
  cpu_period: LIMITS,
  cpu_quota: LIMITS,
  cpu_rt_period: LIMITS,
  cpu_rt_runtime: LIMITS,
  cpu_shares: LIMITS,
  cpus: LIMITS,
  cpuset: LIMITS,
  mem_limit: LIMITS,
  mem_reservation: LIMITS,
  mem_swappiness: LIMITS,
  memswap_limit: LIMITS,
  oom_kill_disable: LIMITS,
  pids_limit: LIMITS,
}

/** Parts of options, as `path` in the messages, and whether a service has them. */
const PARTS: readonly (readonly [string, (service: Service) => boolean])[] = [
  ['deploy.resources.reservations.devices', hasDevices],
  ['networks: addresses and priorities', (service) => hasAddresses(service)],
  [
    'depends_on.restart',
    ({ depends_on: needs = {} }) => Object.values(needs).some((one) => one.restart === true),
  ],
]

function hasDevices({ deploy }: Service): boolean {
  return deploy?.resources?.reservations?.devices !== undefined
}

/** `docker stack` sends no restart policy for this, so the default applies: always restart. */
function asksForNoRestart({ restart, deploy }: Service): boolean {
  return (restart === 'no' || restart === 'false') && deploy?.restart_policy === undefined
}

function hasAddresses({ networks = {} }: Service): boolean {
  const known = new Set(['aliases', 'driver_opts'])
  return Object.values(networks).some((one) =>
    Object.keys(one ?? {}).some((key) => !known.has(key)),
  )
}

/** Messages about what a deployment of these services leaves out. */
export function ignoredMessages(services: Readonly<Record<string, Service>>): string[] {
  const all = Object.entries(services)
  const users = (has: (service: Service) => boolean): string =>
    all.flatMap(([name, service]) => (has(service) ? [name] : [])).join(', ')
  const named = (option: string): string =>
    users((service) => (service as Readonly<Record<string, unknown>>)[option] !== undefined)
  const unsupported = [
    ...UNSUPPORTED.map((option) => [option, named(option)] as const),
    ...PARTS.map(([option, has]) => [option, users(has)] as const),
  ].filter(([, names]) => names !== '')
  const needless = Object.entries(NEEDLESS).filter(([option]) => named(option) !== '')
  const restarted = users(asksForNoRestart)
  return [
    ...(unsupported.length === 0
      ? []
      : [
          'Ignoring unsupported options: ' +
            unsupported.map(([option, names]) => `${option} (${names})`).join(', '),
        ]),
    ...needless.map(([option, reason]) => `Ignoring deprecated option ${option}: ${reason}`),
    ...(restarted === ''
      ? []
      : [
          `Ignoring restart: "no" (${restarted}), as docker stack does. To prevent restarts, ` +
            'write deploy: {restart_policy: {condition: none}}.',
        ]),
  ]
}
