/** The `skein.*` labels of services. One table drives their validation and their help. */
import { isSignal } from '../../formats/signals.ts'
import { requiredFormat } from '../features.ts'
import { FIRST_FORMAT } from '../format.ts'
import { AUTOSCALE_LABEL, parseAutoscalePolicy } from './autoscale-policy.ts'
import { BACKUP_LABELS } from './backup-labels.ts'
import { CANARY_LABEL, CANARY_VALUES, CANARY_WAIT_LABEL } from './canary-labels.ts'
import {
  DEVICES_LABEL,
  DEVICE_RULES_LABEL,
  PRIVILEGED_LABEL,
  isCdiName,
  listItems,
  parseDeviceRules,
  parseDevices,
  parsePrivileged,
} from './device-options.ts'
import { AFTER_LABEL, parseJobDependencies } from './job-dependencies.ts'
import { SCHEDULE_LABELS, SCHEDULE_OFF, cronExpression, cronLabel } from './job-schedule.ts'
import { KERNEL_LABELS } from './kernel-options.ts'
import { LOCALITIES, LOCALITY_LABEL } from './locality.ts'
import { PARTITION_LABEL, PARTITION_VALUES, isPartitionValue } from './partition-contract.ts'
import { PUBLISH_LABEL, publishValueProblem } from './published-addresses.ts'
import { IDENTITY_LABEL, RUNTIME_LABEL, RUNTIME_NAME_FORM, isRuntimeName } from './run-options.ts'
import type { Labels } from './spec.ts'
import { USERNS_LABEL, USERNS_MODES } from './user-namespace.ts'
import {
  COPY_AGE_LABEL,
  COPY_INTERVAL_LABEL,
  FAILOVER_DELAY_LABEL,
  FAILOVER_VALUES,
  parseFailoverMs,
} from './volume-failover.ts'
import { REMOVE_KEPT_LABEL, STANDBY_LABEL, STANDBY_VALUES, parseStandby } from './standby.ts'
import { PER_SITE_LABEL, PER_SITE_VALUES, parsePerSite } from './site-replicas.ts'
import { SINGLE_HOST_LABELS } from './single-host.ts'

/**
 * With the value `client-ip`, a client is always sent to the same replica, whichever node it
 * connects to.
 */
export const AFFINITY_LABEL = 'skein.affinity'

/** How the kernel picks a replica, one of {@link SCHEDULERS}. */
export const SCHEDULER_LABEL = 'skein.scheduler'

/** The value `v2` starts each connection to a published TCP port with a PROXY header. */
export const PROXY_PROTOCOL_LABEL = 'skein.proxy-protocol'

/**
 * With a value such as `signal:HUP`, an update that only changes the sources of configs keeps the
 * existing containers. They receive the new contents, and their main process receives the signal.
 */
export const CONFIG_UPDATE_LABEL = 'skein.config-update'

/** With the value `off`, an update stops a task before its successor's image is downloaded. */
export const DOWNLOAD_FIRST_LABEL = 'skein.download-first'

/** With the value `on`, replicas move to nodes that join or return. */
export const REBALANCE_LABEL = 'skein.rebalance'

/**
 * With the value {@link PIN}, a task waits for the node that has its volumes and never moves. With
 * {@link MOVE}, it takes its volumes along.
 */
export const VOLUMES_LABEL = 'skein.volumes'
export const PIN = 'pin'
export const MOVE = 'move'

/** A cron expression, in UTC, for copying each slot's volumes to another node. */
export const VOLUME_COPY_LABEL = 'skein.volumes.copy'

/**
 * Backend selection algorithms, by their IPVS names. Load balancers other than IPVS treat all of
 * them except `mh` as `wrr`.
 */
export const SCHEDULERS = [
  'rr',
  'wrr',
  'lc',
  'wlc',
  'lblc',
  'lblcr',
  'dh',
  'sh',
  'sed',
  'nq',
  'fo',
  'ovf',
  'mh',
] as const

interface ValueRule {
  /** Describes the accepted values. */
  readonly expected: string
  /** Completes an error message about the value, or returns undefined if the value is valid. */
  readonly problem: (value: string) => string | undefined
}

interface LabelRule extends ValueRule {
  /** What the label does, for `skein help labels`. */
  readonly effect: string
  /** The first format in which every node supports the label. */
  readonly since: number
}

type Feature = Parameters<typeof requiredFormat>[0]

type Row = readonly [label: string, rule: LabelRule]

/** A label that another module declares. */
interface Declaration {
  readonly label: string
  readonly effect: string
  readonly accepts: (value: string) => boolean
  readonly expected: string
}

/** @param feature is required by the label. Without one, every format supports the label. */
function row(label: string, effect: string, values: ValueRule, feature?: Feature): Row {
  const since = feature === undefined ? FIRST_FORMAT : requiredFormat(feature)
  return [label, { ...values, effect, since }]
}

function rows(declarations: readonly Declaration[], feature: Feature): readonly Row[] {
  return declarations.map(({ label, effect, accepts, expected }) =>
    row(label, effect, accepting(accepts, expected), feature),
  )
}

function accepting(accepts: (value: string) => boolean, expected: string): ValueRule {
  return { expected, problem: (value) => (accepts(value) ? undefined : `is not ${expected}`) }
}

/** `parse` returns a string if the value has a problem. */
function parsedBy(parse: (value: string) => object | string, expected: string): ValueRule {
  return {
    expected,
    problem(value) {
      const parsed = parse(value)
      return typeof parsed === 'string' ? `is invalid: ${parsed}` : undefined
    },
  }
}

function oneOf(values: readonly string[]): ValueRule {
  const quoted = values.map((value) => `"${value}"`).join(', ')
  const expected = values.length === 1 ? quoted : `one of ${quoted}`
  return accepting((value) => values.includes(value), expected)
}

const ON_OR_OFF = oneOf(['on', 'off'])

const FAILOVER_DURATION = accepting(
  (value) => parseFailoverMs(value) !== undefined,
  FAILOVER_VALUES,
)

/** The service labels by their purpose, in the order of `skein help labels`. */
export const LABEL_GROUPS = {
  data: [
    row(
      VOLUMES_LABEL,
      'Makes a task wait for the node that has its volumes, or take them along.',
      oneOf([PIN, MOVE]),
      'slotVolumes',
    ),
    ...rows(
      [
        cronLabel(
          VOLUME_COPY_LABEL,
          "Copies each replica's volumes to another node at these times (UTC).",
        ),
      ],
      'volumeMoves',
    ),
    row(
      FAILOVER_DELAY_LABEL,
      'Waits this long for the node that has the volumes before starting elsewhere.',
      FAILOVER_DURATION,
      'volumeIdentities',
    ),
    row(
      COPY_AGE_LABEL,
      'Waits instead of starting on an older copy, or on an empty volume.',
      FAILOVER_DURATION,
      'volumeIdentities',
    ),
    ...rows(BACKUP_LABELS, 'scheduledBackups'),
  ],
  outages: [
    row(
      PARTITION_LABEL,
      'Sets what a task does when its node is cut off.',
      accepting(isPartitionValue, PARTITION_VALUES),
      'partitionContracts',
    ),
    row(
      STANDBY_LABEL,
      'Gives each replica a standby, which takes over without a leader.',
      accepting((value) => parseStandby(value) !== undefined, STANDBY_VALUES),
      'standbys',
    ),
    row(
      COPY_INTERVAL_LABEL,
      'Sets how often a standby gets a copy.',
      FAILOVER_DURATION,
      'standbys',
    ),
    row(REMOVE_KEPT_LABEL, 'Lets a full standby remove old kept volumes.', ON_OR_OFF, 'standbys'),
  ],
  sites: [
    row(
      PER_SITE_LABEL,
      'Runs this many replicas at each site.',
      accepting((value) => parsePerSite(value) !== undefined, PER_SITE_VALUES),
      'siteReplicas',
    ),
    row(
      LOCALITY_LABEL,
      "Keeps the service's traffic within the caller's site.",
      oneOf(LOCALITIES),
      'siteLocality',
    ),
  ],
  replicas: [
    row(
      AUTOSCALE_LABEL,
      'Sets the number of replicas from their CPU or memory usage.',
      parsedBy(parseAutoscalePolicy, 'a policy such as "cpu:70%,min:2,max:10"'),
      'autoscaling',
    ),
    row(REBALANCE_LABEL, 'Moves replicas to nodes that join or return.', ON_OR_OFF, 'rebalancing'),
  ],
  updates: [
    row(
      CANARY_LABEL,
      'Updates the tasks on the matching nodes first, as canaries.',
      accepting((value) => /[=!]=/.test(value), CANARY_VALUES),
      'canaries',
    ),
    row(
      CANARY_WAIT_LABEL,
      'Updates the other tasks once the canaries have run for this long.',
      FAILOVER_DURATION,
      'canaries',
    ),
    row(
      DOWNLOAD_FIRST_LABEL,
      'With "off", an update stops a task before it downloads the new image.',
      ON_OR_OFF,
      'handovers',
    ),
    row(
      CONFIG_UPDATE_LABEL,
      'Updates configs in running containers, and then sends a signal.',
      accepting(
        (value) => configSignal({ [CONFIG_UPDATE_LABEL]: value }) !== undefined,
        '"signal:" followed by a signal name, such as "signal:HUP"',
      ),
    ),
  ],
  schedules: [
    ...rows(SCHEDULE_LABELS, 'scheduledJobs'),
    // Existing stack files imply this label, so an older format gets a warning instead of an error.
    row(
      AFTER_LABEL,
      'Makes scheduled runs, or each site, wait for these services.',
      parsedBy(parseJobDependencies, 'a list of services, such as "db,migrate:completed"'),
    ),
  ],
  traffic: [
    row(
      PUBLISH_LABEL,
      'Opens published ports only on an address or subnet.',
      { problem: publishValueProblem, expected: 'a list of ports, such as "127.0.0.1:8091:80"' },
      'portAddresses',
    ),
    row(AFFINITY_LABEL, 'Sends each client to the same replica.', oneOf(['client-ip'])),
    row(SCHEDULER_LABEL, 'Sets how the kernel picks a replica.', oneOf(SCHEDULERS)),
    row(PROXY_PROTOCOL_LABEL, 'Sends a PROXY header to published TCP ports.', oneOf(['v2'])),
  ],
  host: [
    row(
      DEVICES_LABEL,
      'Gives the tasks these devices, on nodes that have them.',
      parsedBy(parseDevices, 'a list of devices, such as "/dev/ttyUSB0,nvidia.com/gpu=all"'),
      'runOptions',
    ),
    row(
      DEVICE_RULES_LABEL,
      'Allows the tasks to use these device numbers.',
      parsedBy(parseDeviceRules, 'a list of rules, such as "c 188:* rw"'),
      'runOptions',
    ),
    row(
      PRIVILEGED_LABEL,
      'Gives the tasks all capabilities and all devices of their node.',
      accepting((value) => parsePrivileged(value) !== undefined, '"true" or "false"'),
      'runOptions',
    ),
    ...rows(KERNEL_LABELS, 'kernelOptions'),
    ...rows(SINGLE_HOST_LABELS, 'singleHost'),
  ],
  isolation: [
    row(
      USERNS_LABEL,
      'Sets whether root in the containers is an unprivileged user on the host.',
      oneOf(USERNS_MODES),
      'runOptions',
    ),
    row(
      RUNTIME_LABEL,
      'Runs the tasks with this runtime, on nodes that offer it.',
      accepting(isRuntimeName, RUNTIME_NAME_FORM),
      'runOptions',
    ),
    row(IDENTITY_LABEL, 'Gives the tasks a SPIFFE identity.', ON_OR_OFF, 'identities'),
  ],
} satisfies Record<string, readonly Row[]>

/** Every service label that Skein interprets, in alphabetical order. */
export const SERVICE_LABELS: ReadonlyMap<string, LabelRule> = new Map(
  Object.values(LABEL_GROUPS)
    .flat()
    .toSorted(([a], [b]) => (a < b ? -1 : 1)),
)

/** Returns the problem with each invalid label, by the label's name. */
export function invalidLabels(labels: Labels = {}): ReadonlyMap<string, string> {
  const problems = new Map<string, string>()
  for (const [label, rule] of SERVICE_LABELS) {
    const value = labels[label]
    const problem = value === undefined ? undefined : rule.problem(value)
    if (problem !== undefined) problems.set(label, `label ${label} "${value}" ${problem}`)
  }
  return problems
}

/**
 * Returns the first problem with a service's labels, if any. Values that are already in `before`
 * are accepted, because an older release may have stored them without knowing the label.
 */
export function labelProblem(labels: Labels, before: Labels = {}): string | undefined {
  return [...invalidLabels(labels)].find(([label]) => labels[label] !== before[label])?.[1]
}

/** Returns the format that a swarm needs for the labels that are new or have changed. */
export function formatForLabels(labels: Labels = {}, before: Labels = {}): number {
  const changed = Object.keys(labels).filter((label) => labels[label] !== before[label])
  const formats = changed.map((label) => SERVICE_LABELS.get(label)?.since ?? FIRST_FORMAT)
  if (changed.includes(DEVICES_LABEL) && listItems(labels[DEVICES_LABEL]).some(isCdiName)) {
    formats.push(requiredFormat('cdiDevices'))
  }
  return Math.max(FIRST_FORMAT, ...new Set(formats))
}

/** Whether a service's tasks wait for the node that has their volumes. */
export function isPinned(labels: Labels | undefined): boolean {
  return labels?.[VOLUMES_LABEL] === PIN
}

/** Whether a service's tasks take their volumes along to another node. */
export function movesVolumes(labels: Labels | undefined): boolean {
  return labels?.[VOLUMES_LABEL] === MOVE
}

/** Returns the cron expression for copying a service's volumes, or undefined if it has none. */
export function copySchedule(labels: Labels | undefined): string | undefined {
  const value = labels?.[VOLUME_COPY_LABEL]
  const expression = value === undefined ? undefined : cronExpression(value)
  return expression === SCHEDULE_OFF ? undefined : expression
}

export function stopsBeforeDownload(labels: Labels | undefined): boolean {
  return labels?.[DOWNLOAD_FIRST_LABEL] === 'off'
}

/** Whether a service's replicas move to nodes that join or return. */
export function rebalancesAutomatically(labels: Labels | undefined): boolean {
  return labels?.[REBALANCE_LABEL] === 'on'
}

/** Returns the signal to send after a config change, or undefined if tasks are replaced instead. */
export function configSignal(labels: Readonly<Record<string, string>> = {}): string | undefined {
  const name = /^signal:(\S+)$/.exec(labels[CONFIG_UPDATE_LABEL] ?? '')?.[1]
  return name !== undefined && isSignal(name) ? name : undefined
}
