/** Parses a service's `skein.autoscale` label, such as `cpu:70%,min:2,max:10`. */
import { parseDuration, parseUint } from '../../formats/quantity.ts'
import { REPLICAS_MAX } from './replicas.ts'
import { NS_PER_MS } from '../../base/numbers.ts'
import type { ServiceSpec } from './spec.ts'

export const AUTOSCALE_LABEL = 'skein.autoscale'

export const SCALED_RESOURCES = ['cpu', 'memory'] as const
export type ScaledResource = (typeof SCALED_RESOURCES)[number]

export interface AutoscaleTarget {
  readonly resource: ScaledResource
  /** The average usage to aim for. */
  readonly percent: number
}

export interface AutoscalePolicy {
  /** Never empty. */
  readonly targets: readonly AutoscaleTarget[]
  readonly min: number
  readonly max: number
  /** Time between measurements. If undefined, it depends on the links of the service's nodes. */
  readonly intervalMs: number | undefined
  /** Time for which the usage of a new task is ignored. */
  readonly warmupMs: number
  /** Time for which the load must stay low before each scale-down. */
  readonly downDelayMs: number
}

const DEFAULTS = { min: 1, warmupMs: 30_000, downDelayMs: 300_000 }

/** A task may use more than it has reserved, so a target may be above 100%. */
const PERCENT_MAX = 1_000
const HOUR_MS = 3_600_000
const EXAMPLE = 'cpu:70%,min:2,max:10'

interface Setting {
  /** Returns NaN for malformed text. */
  readonly parse: (text: string) => number
  readonly least: number
  readonly most: number
  readonly expected: string
}

const PERCENTAGE: Setting = {
  parse: (text) => Number(/^(\d+(?:\.\d+)?) *%$/.exec(text)?.[1]),
  least: 1,
  most: PERCENT_MAX,
  expected: `a percentage from 1% to ${PERCENT_MAX}%, such as 70%`,
}

const COUNT: Setting = {
  parse: parseUint,
  least: 1,
  most: REPLICAS_MAX,
  expected: `a whole number from 1 to ${REPLICAS_MAX}`,
}

function duration(leastSeconds: number, mostHours: number): Setting {
  return {
    parse: (text) => Math.round(parseDuration(text) / NS_PER_MS),
    least: 1_000 * leastSeconds,
    most: mostHours * HOUR_MS,
    expected: `a duration from ${leastSeconds}s to ${mostHours}h, such as 30s or 5m`,
  }
}

const SETTINGS: ReadonlyMap<string, Setting> = new Map([
  ['cpu', PERCENTAGE],
  ['memory', PERCENTAGE],
  ['min', COUNT],
  ['max', COUNT],
  ['interval', duration(1, 1)],
  ['warmup', duration(0, 1)],
  ['down-delay', duration(0, 24)],
])

/** Returns the policy, or a description of what is wrong with `value`. */
export function parseAutoscalePolicy(value: string): AutoscalePolicy | string {
  const settings = parseSettings(value)
  if (typeof settings === 'string') return settings
  const targets = SCALED_RESOURCES.flatMap((resource) => {
    const percent = settings.get(resource)
    return percent === undefined ? [] : [{ resource, percent }]
  })
  const [min, max] = [settings.get('min') ?? DEFAULTS.min, settings.get('max')]
  if (targets.length === 0) return `a cpu or memory target is required, as in ${EXAMPLE}`
  if (max === undefined) return `max is required, as in ${EXAMPLE}`
  if (min > max) return `min (${min}) is greater than max (${max}); lower min or raise max`
  return {
    targets,
    min,
    max,
    intervalMs: settings.get('interval'),
    warmupMs: settings.get('warmup') ?? DEFAULTS.warmupMs,
    downDelayMs: settings.get('down-delay') ?? DEFAULTS.downDelayMs,
  }
}

function parseSettings(value: string): ReadonlyMap<string, number> | string {
  const settings = new Map<string, number>()
  const items = value.split(',').map((item) => item.trim().toLowerCase())
  for (const item of items.filter((text) => text !== '')) {
    const [key = '', text, ...extra] = item.split(':').map((part) => part.trim())
    if (text === undefined || extra.length > 0) {
      return `${JSON.stringify(item)} is not KEY:VALUE; separate settings with commas, as in ${EXAMPLE}`
    }
    const setting = SETTINGS.get(key)
    if (setting === undefined) {
      return `${JSON.stringify(key)} is not a setting; use ${[...SETTINGS.keys()].join(', ')}`
    }
    if (settings.has(key)) return `${key} is given twice; remove one of them`
    const number = setting.parse(text)
    if (key === 'min' && number === 0) {
      return 'min must be at least 1, because a service without replicas has no load to measure'
    }
    if (!(number >= setting.least && number <= setting.most)) {
      return `${key} must be ${setting.expected}`
    }
    settings.set(key, number)
  }
  return settings
}

/** Returns the count in the policy's range that is closest to `replicas`. */
export function withinRange({ min, max }: AutoscalePolicy, replicas: number): number {
  return Math.min(max, Math.max(min, replicas))
}

export function hasAutoscaleLabel(service: { readonly spec: ServiceSpec } | undefined): boolean {
  return service?.spec.Labels?.[AUTOSCALE_LABEL] !== undefined
}
