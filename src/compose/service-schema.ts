/**
 * The schema of a service in a stack file. Short syntax is expanded to long syntax, and keys are
 * listed in the order in which `stack config` prints them. Source: compose-spec `05-services.md`,
 * `deploy.md`.
 */
import * as z from 'zod'
import { deviceRules, devices, runtime, usernsMode } from './device-fields.ts'
import * as field from './fields.ts'
import { fileMode } from './file-modes.ts'
import {
  PROTOCOLS,
  RECURSION_MODES,
  parseMount,
  parsePorts,
  parsePublished,
} from './short-forms.ts'
import type { Mount, Port } from './short-forms.ts'

const { count, duration, flag, integer, labels, mapping, text, stringList, stringOrList } = field

/** A service's reference to a secret or config. */
export interface FileReference {
  readonly source?: string
  readonly target?: string
  readonly uid?: string
  readonly gid?: string
  readonly mode?: number
}

export const fileReferences = field.listOf<FileReference>(
  (source) => [{ source }],
  mapping({ source: text, target: text, uid: text, gid: text, mode: fileMode }),
)

const updateConfig = mapping({
  parallelism: count,
  delay: duration,
  failure_action: z.enum(['pause', 'continue', 'rollback']),
  monitor: duration,
  max_failure_ratio: field.ratio,
  order: z.enum(['start-first', 'stop-first']),
})

const genericResource = mapping({ discrete_resource_spec: mapping({ kind: text, value: count }) })

const deploy = mapping({
  mode: z.enum(['replicated', 'global', 'replicated-job', 'global-job']),
  replicas: count,
  labels,
  update_config: updateConfig,
  rollback_config: updateConfig,
  resources: mapping({
    limits: mapping({ cpus: text, memory: field.size, pids: integer }),
    reservations: mapping({
      cpus: text,
      memory: field.size,
      generic_resources: z.array(genericResource),
      devices: z.unknown(),
    }),
  }),
  restart_policy: mapping({
    condition: z.enum(['none', 'on-failure', 'any']),
    delay: duration,
    max_attempts: count,
    window: duration,
  }),
  placement: mapping({
    constraints: stringList,
    preferences: z.array(mapping({ spread: text })),
    max_replicas_per_node: count,
  }),
  endpoint_mode: z.enum(['vip', 'dnsrr']),
})

const healthcheck = mapping({
  test: z.preprocess(
    (value) => (typeof value === 'string' ? ['CMD-SHELL', value] : value),
    stringList,
  ),
  timeout: duration,
  interval: duration,
  retries: count,
  start_period: duration,
  start_interval: duration,
  disable: flag,
})

/** `depends_on`, as either a list of names or a mapping. */
const dependencies = z.preprocess(
  (value) =>
    Array.isArray(value) ? Object.fromEntries(value.map((name) => [String(name), {}])) : value,
  z.record(
    z.string(),
    mapping({
      condition: z.enum(['service_started', 'service_healthy', 'service_completed_successfully']),
      required: flag,
      restart: flag,
    }),
  ),
)

const networks = z.preprocess(
  (value) =>
    Array.isArray(value) ? Object.fromEntries(value.map((name) => [String(name), null])) : value,
  z.record(
    z.string(),
    mapping({
      aliases: stringList,
      driver_opts: labels,
      interface_name: text,
      ipv4_address: text,
      ipv6_address: text,
      link_local_ips: stringList,
      mac_address: text,
      priority: text,
      gw_priority: text,
    }).nullable(),
  ),
)

/** A port in the long syntax. A range in `published` becomes one port for each number. */
const port = mapping({
  name: text,
  mode: z.enum(['ingress', 'host']),
  host_ip: text,
  target: count,
  published: field.parsedString(parsePublished),
  protocol: z.string().toLowerCase().pipe(z.enum(PROTOCOLS)),
  app_protocol: text,
}).transform((entry): Port[] => {
  const { published: numbers = [], ...rest } = entry
  return numbers.length === 0 ? [rest] : numbers.map((published) => ({ ...entry, published }))
})

const mount: z.ZodType<Mount> = mapping({
  type: text,
  source: text,
  target: text,
  read_only: flag,
  consistency: text,
  bind: mapping({
    propagation: text,
    create_host_path: flag,
    recursive: z.enum(RECURSION_MODES),
    selinux: text,
  }),
  volume: mapping({ nocopy: flag, subpath: text, labels }),
  image: mapping({ subpath: text }),
  tmpfs: mapping({ size: field.size, mode: fileMode }),
})

/** `extra_hosts`, as either a mapping or a list of `name:address` or `name=address` entries. */
export const extraHosts = z.preprocess(
  (value) => {
    if (typeof value !== 'object' || value === null || Array.isArray(value)) return value
    const entries = Object.entries(value).flatMap(([name, address]) =>
      [address].flat().map((item) => `${name}:${String(item)}`),
    )
    return entries.toSorted()
  },
  z.array(z.string().transform((entry) => entry.replace(/^([^:=]+)=/, '$1:'))),
)

const ulimit = z.preprocess(
  (value) => (typeof value === 'string' ? { single: value } : value),
  mapping({ single: integer, soft: integer, hard: integer }),
)
export const ulimits = z.record(z.string(), ulimit)

/** An `env_file` entry: either a path, or a path with options. */
export type EnvironmentFile =
  | string
  | { readonly path?: string; readonly required?: boolean; readonly format?: 'raw' }

const environmentFiles = z.preprocess(
  (value) => (typeof value === 'string' ? [value] : value),
  field.listOf<EnvironmentFile>(
    (path) => [path],
    mapping({ path: text, required: flag, format: z.enum(['raw']) }),
  ),
)

/**
 * A `build` section, which `builds.ts` validates. Lists of `NAME=VALUE` become mappings here, so
 * that files are merged by name.
 */
const build = z
  .preprocess(
    (value) => (typeof value === 'string' ? { context: value } : value),
    z.record(z.string(), z.unknown()),
  )
  .transform((section) => {
    const mappings = ['args', 'labels'].flatMap((name) => {
      const { data } = field.variables.safeParse(section[name])
      return data === undefined ? [] : [[name, data] as const]
    })
    return { ...section, ...Object.fromEntries(mappings) }
  })

/**
 * An option that `stack deploy` does not act on (see `ignored.ts`). For `skein deploy`,
 * `dialect/settings.ts` parses its value.
 */
const ignored = z.unknown()

export const service = mapping({
  build,
  cap_add: stringList,
  cap_drop: stringList,
  cgroupns_mode: ignored,
  cgroup_parent: ignored,
  command: field.command,
  configs: fileReferences,
  container_name: text,
  credential_spec: mapping({ config: text, file: text, registry: text }),
  depends_on: dependencies,
  deploy,
  device_cgroup_rules: deviceRules,
  devices,
  dns: stringOrList,
  dns_opt: stringOrList,
  dns_search: stringOrList,
  domainname: ignored,
  entrypoint: field.command,
  environment: field.variables,
  env_file: environmentFiles,
  expose: ignored,
  extends: z.preprocess(
    (value) => (typeof value === 'string' ? { service: value } : value),
    mapping({ service: text, file: text }),
  ),
  external_links: ignored,
  extra_hosts: extraHosts,
  group_add: stringList,
  hostname: text,
  healthcheck,
  image: text,
  init: flag,
  ipc: ignored,
  isolation: text,
  labels,
  links: ignored,
  logging: mapping({ driver: text, options: labels }),
  mac_address: ignored,
  mem_swappiness: integer,
  memswap_limit: field.sizeOrUnlimited,
  network_mode: ignored,
  networks,
  oom_score_adj: integer,
  pid: ignored,
  ports: field.listOf<Port>(parsePorts, port),
  privileged: flag,
  profiles: stringList,
  read_only: flag,
  restart: text,
  runtime,
  scale: count,
  secrets: fileReferences,
  security_opt: ignored,
  shm_size: ignored,
  stdin_open: flag,
  stop_grace_period: duration,
  stop_signal: text,
  sysctls: labels,
  tmpfs: stringOrList,
  tty: flag,
  ulimits,
  user: text,
  userns_mode: usernsMode,
  volumes: field.listOf<Mount>(parseMount, mount),
  working_dir: text,
  'x-skein-templates': flag,
  // Compose options that swarms do not support.
  annotations: ignored,
  attach: ignored,
  blkio_config: ignored,
  cgroup: ignored,
  develop: ignored,
  gpus: ignored,
  label_file: stringOrList,
  platform: ignored,
  post_start: ignored,
  pre_stop: ignored,
  pull_policy: ignored,
  storage_opt: ignored,
  use_api_socket: ignored,
  uts: ignored,
  // Compose options that `stack deploy` rejects.
  cpu_count: ignored,
  cpu_percent: ignored,
  cpu_period: ignored,
  cpu_quota: ignored,
  cpu_rt_period: ignored,
  cpu_rt_runtime: ignored,
  cpu_shares: ignored,
  cpus: ignored,
  cpuset: ignored,
  mem_limit: ignored,
  mem_reservation: ignored,
  models: ignored,
  oom_kill_disable: ignored,
  pids_limit: ignored,
  provider: ignored,
  pull_refresh_after: ignored,
  volume_driver: ignored,
  volumes_from: ignored,
})

/** A service, with all short syntax expanded. */
export type Service = z.output<typeof service> & {
  /** Whether Compose holds an option such as `environment` as a `list` or a `mapping`. */
  readonly notations?: Readonly<Record<string, string>>
}
