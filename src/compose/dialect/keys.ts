/**
 * What `skein deploy` does with each key of the Compose specification. A nested key that is not
 * listed is treated like its parent. `docs/reference/compose.md` describes this table.
 */
import { isRecord } from '../../base/json.ts'
import type { Path } from '../errors.ts'

export interface KeyRule {
  /** A key that is `ignored` gets a notice, and one that is `irrelevant` does not. */
  readonly outcome: 'works' | 'irrelevant' | 'ignored' | 'refused'
  /** The reason and the alternative. */
  readonly advice: string
  /** The values that the outcome applies to. All other values work. */
  readonly values?: RegExp | undefined
}

function rule(
  outcome: KeyRule['outcome'],
  keys: string,
  advice = '',
  values?: RegExp,
): [string, KeyRule][] {
  return keys.split(/\s+/).map((key) => [key, { outcome, advice, values }])
}

const OTHER_CONTAINER = /^(?:service|container):/

/** In a key, `*` stands for any name. The entries of a list have the key of the list. */
export const SERVICE_KEYS: ReadonlyMap<string, KeyRule> = new Map([
  ...rule(
    'works',
    `build cap_add cap_drop cgroup command configs container_name cpu_period cpu_quota cpu_shares
    cpus cpuset depends_on deploy device_cgroup_rules devices dns dns_opt dns_search domainname
    entrypoint env_file environment extends extra_hosts gpus group_add healthcheck hostname image
    init label_file labels links logging mem_limit mem_reservation mem_swappiness memswap_limit
    network_mode networks oom_score_adj pids_limit platform ports privileged profiles read_only
    restart runtime scale secrets shm_size stdin_open stop_grace_period stop_signal sysctls tmpfs
    tty ulimits user userns_mode uts volumes working_dir deploy.resources.reservations.devices`,
  ),
  ...rule(
    'irrelevant',
    `attach cpu_count cpu_percent credential_spec develop expose isolation networks.*.priority
    ports.app_protocol volumes.consistency`,
  ),
  ...rule('ignored', 'annotations', 'use "labels" for metadata, and "group_add" for groups'),
  ...rule('ignored', 'oom_kill_disable', 'to protect the service, set "oom_score_adj"'),
  ...rule('ignored', 'networks.*.gw_priority', 'the default route always leads through the node'),
  ...rule(
    'ignored',
    'depends_on.*.restart',
    'the service keeps running when its dependency is updated, and can reconnect at the same address',
  ),
  ...rule(
    'ignored',
    'pull_policy pull_refresh_after',
    'nodes fetch the images that they lack; to update one, run "skein image pull" and deploy again',
    /^(?!missing$|if_not_present$|build$)/,
  ),
  ...rule(
    'refused',
    'pid ipc',
    'services cannot share a namespace; use "host" in both, and constrain them to the same node',
    OTHER_CONTAINER,
  ),
  ...rule(
    'refused',
    'volumes_from',
    'a container exists on only one node; list its volumes under "volumes"',
    /^container:/,
  ),
  ...rule(
    'refused',
    'external_links',
    'a service outside the project cannot be renamed; share a network with it, and set its "aliases"',
    /^([^:]+):(?!\1$)/,
  ),
  ...rule(
    'refused',
    'security_opt',
    'custom AppArmor profiles are not supported; remove this entry, or use "apparmor=unconfined"',
    /^apparmor[=:](?!unconfined$|docker-default$)/,
  ),
  ...rule('refused', 'networks.*.link_local_ips', 'use "ipv4_address" or "ipv6_address" instead'),
  ...rule(
    'refused',
    'mac_address networks.*.mac_address networks.*.interface_name networks.*.driver_opts',
    'the interfaces of a service cannot be configured; remove this key, or use "network_mode: host"',
  ),
  ...rule(
    'refused',
    'volumes.type',
    'use volume, bind or tmpfs; to get files from an image, build with COPY --from',
    /^(?!volume$|bind$|tmpfs$)/,
  ),
  ...rule(
    'refused',
    'post_start pre_stop',
    'hooks are not supported; run the command from the entrypoint, or in a service that this one ' +
      'waits for with service_completed_successfully',
  ),
  ...rule(
    'refused',
    'blkio_config cgroup_parent',
    'only standalone containers have this setting; remove it, or use "skein run"',
  ),
  ...rule(
    'refused',
    'cpu_rt_period cpu_rt_runtime',
    'real-time budgets are not supported; use "cap_add: [SYS_NICE]" and the ulimit "rtprio"',
  ),
  ...rule('refused', 'storage_opt', 'not supported; use "read_only" and a "tmpfs" with a size'),
  ...rule('refused', 'use_api_socket', 'not supported; mount /var/run/docker.sock in "volumes"'),
  ...rule('refused', 'models provider', 'requires a Docker plugin; run the server as a service'),
  ...rule('refused', 'volume_driver', 'set "driver" under the top-level "volumes" instead'),
  ...rule('refused', 'cgroupns_mode', 'Compose calls this key "cgroup"'),
])

export const COMPOSE_KEYS: ReadonlyMap<string, KeyRule> = new Map([
  ...rule('works', 'name include services networks volumes secrets configs'),
  ...rule('irrelevant', 'version models'),
  ...[...SERVICE_KEYS].map(([key, entry]) => [`services.*.${key}`, entry] as const),
])

/** @yields the values of a file that are ignored with a notice, or refused. */
export function* findUnsupported(file: object): Generator<readonly [Path, KeyRule]> {
  for (const [key, entry] of COMPOSE_KEYS) {
    if (entry.advice === '') continue
    for (const [path, value] of select(file, key.split('.'), [])) {
      if (isSet(value) && entry.values?.test(String(value)) !== false) yield [path, entry]
    }
  }
}

function isSet(value: unknown): boolean {
  if (isRecord(value)) return Object.keys(value).length > 0
  return Boolean(value) && value !== 'false' && value !== '0'
}

function select(value: unknown, key: readonly string[], path: Path): [Path, unknown][] {
  if (Array.isArray(value))
    return value.flatMap((item, index) => select(item, key, [...path, index]))
  const [first, ...rest] = key
  if (first === undefined) return [[path, value]]
  if (!isRecord(value)) return []
  const names = first === '*' ? Object.keys(value) : [first]
  return names.flatMap((name) => select(value[name], rest, [...path, name]))
}
