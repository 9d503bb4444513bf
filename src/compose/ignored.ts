/**
 * Options that swarm services do not support. Some are ignored with a notice; others are rejected,
 * because there is another way to express them. The messages are Docker's. Source: docker/cli
 * `cli/compose/types/types.go`.
 */
import { SERVICE_KEYS } from './dialect/keys.ts'
import type { StackFile } from './schema.ts'
import type { Service } from './service-schema.ts'
import { hasIgnoredSecurityOption } from './specs/security-options.ts'

/** Options that are ignored and need no action from the user. */
const DEPRECATED: Readonly<Record<string, string>> = {
  container_name: 'Setting the container name is not supported.',
  expose:
    "Exposing ports is unnecessary - services on the same network can access each other's " +
    'containers on any port.',
}

/** Options that are ignored, with an effect that users may notice. */
const UNSUPPORTED: readonly string[] = [
  'annotations',
  'attach',
  'blkio_config',
  'cgroup',
  'cgroup_parent',
  'cgroupns_mode',
  'develop',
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
  'pull_policy',
  'shm_size',
  'storage_opt',
  'tmpfs',
  'use_api_socket',
  'uts',
]

const LIMITS_ADVICE = 'Set resource limits using deploy.resources.'

/** Options that are rejected. */
export const FORBIDDEN: Readonly<Record<string, string>> = {
  volume_driver:
    'Instead of setting the volume driver on the service, define a volume using the top-level ' +
    '`volumes` option and specify the driver there.',
  volumes_from:
    'To share a volume between services, define it using the top-level `volumes` option and ' +
    'reference it from each service that shares it using the service-level `volumes` option.',
  cpu_count: LIMITS_ADVICE,
  cpu_percent: LIMITS_ADVICE,
  cpu_period: LIMITS_ADVICE,
  cpu_quota: LIMITS_ADVICE,
  cpu_rt_period: LIMITS_ADVICE,
  cpu_rt_runtime: LIMITS_ADVICE,
  cpu_shares: LIMITS_ADVICE,
  cpus: LIMITS_ADVICE,
  cpuset: LIMITS_ADVICE,
  mem_limit: LIMITS_ADVICE,
  mem_reservation: LIMITS_ADVICE,
  oom_kill_disable: LIMITS_ADVICE,
  pids_limit: LIMITS_ADVICE,
  models: 'Run the model server as a service.',
  provider: 'Run the server as a service.',
  pull_refresh_after: 'Remove this option, and deploy again to update the image.',
}

/** Returns a sentence to append to a message, if `skein deploy` supports any of the options. */
export function deployHint(options: readonly string[]): string {
  const supported = options.filter((option) => {
    const { outcome, values } = SERVICE_KEYS.get(option) ?? {}
    return outcome === 'works' || (outcome === 'refused' && values !== undefined)
  })
  return supported.length === 0 ? '' : ` To apply ${supported.join(', ')}, use skein deploy.`
}

/**
 * Unsupported nested options. Each entry has the label used in the notice and a predicate that
 * reports whether a service uses the option.
 */
const UNSUPPORTED_NESTED: readonly (readonly [string, (service: Service) => boolean])[] = [
  ['security_opt', hasIgnoredSecurityOption],
  ['deploy.resources.reservations.devices', hasDevices],
  ['networks: addresses and priorities', (service) => hasAddresses(service)],
  [
    'networks: interface_name',
    ({ networks = {} }) =>
      Object.values(networks).some((item) => item?.interface_name !== undefined),
  ],
  [
    'empty entrypoint without a command',
    ({ entrypoint, command = [] }) => entrypoint?.join('') === '' && command.length === 0,
  ],
  [
    'depends_on.restart',
    ({ depends_on: dependencies = {} }) =>
      Object.values(dependencies).some((item) => item.restart === true),
  ],
]

function hasDevices({ deploy }: Service): boolean {
  return deploy?.resources?.reservations?.devices !== undefined
}

/**
 * Whether the service relies on `restart: "no"`. `docker stack` sends no restart policy for that
 * setting, so the default policy applies and the tasks are always restarted.
 */
function disablesRestart({ restart, deploy }: Service): boolean {
  return (restart === 'no' || restart === 'false') && deploy?.restart_policy === undefined
}

function hasAddresses({ networks = {} }: Service): boolean {
  const others = new Set(['aliases', 'driver_opts', 'interface_name'])
  return Object.values(networks).some((item) =>
    Object.keys(item ?? {}).some((key) => !others.has(key)),
  )
}

/** Returns notices about the options that deploying these services will ignore. */
export function ignoredOptionNotices(services: Readonly<Record<string, Service>>): string[] {
  const all = Object.entries(services)
  const servicesWhere = (predicate: (service: Service) => boolean): string =>
    all.flatMap(([name, service]) => (predicate(service) ? [name] : [])).join(', ')
  const servicesUsing = (option: string): string =>
    servicesWhere((service) => (service as Readonly<Record<string, unknown>>)[option] !== undefined)
  const unsupported = [
    ...UNSUPPORTED.map((option) => [option, servicesUsing(option)] as const),
    ...UNSUPPORTED_NESTED.map(([option, predicate]) => [option, servicesWhere(predicate)] as const),
  ].filter(([, names]) => names !== '')
  const deprecated = Object.entries(DEPRECATED).filter(([option]) => servicesUsing(option) !== '')
  const hint = deployHint(unsupported.map(([option]) => option))
  const restarted = servicesWhere(disablesRestart)
  const withNvidia = servicesWhere(({ runtime }) => runtime === 'nvidia')
  return [
    ...(unsupported.length === 0
      ? []
      : [
          'Ignoring unsupported options: ' +
            unsupported.map(([option, names]) => `${option} (${names})`).join(', ') +
            (hint && `.${hint}`),
        ]),
    ...deprecated.map(
      ([option, reason]) =>
        `Ignoring deprecated option ${option}: ${reason}${deployHint([option])}`,
    ),
    ...(withNvidia === ''
      ? []
      : [
          `runtime: nvidia (${withNvidia}) needs nodes with a runtime of that name. To pass GPUs ` +
            'without one, write devices: [nvidia.com/gpu=all] instead, or use skein deploy.',
        ]),
    ...(restarted === ''
      ? []
      : [
          `Ignoring restart: "no" (${restarted}), as docker stack does. To prevent restarts, ` +
            'write deploy: {restart_policy: {condition: none}}, or use skein deploy.',
        ]),
  ]
}

/** Returns notices about the settings of external objects, which the stack does not create. */
export function externalNotices(stack: StackFile): string[] {
  return (['networks', 'secrets', 'configs'] as const).flatMap((kind) =>
    Object.entries<{ readonly external?: boolean }>(stack[kind] ?? {}).flatMap(([name, object]) => {
      const options = Object.keys(object).filter((key) => key !== 'external' && key !== 'name')
      if (object.external !== true || options.length === 0) return []
      return [
        `Ignoring options of the external ${kind.slice(0, -1)} ${name}: ${options.join(', ')}`,
      ]
    }),
  )
}
