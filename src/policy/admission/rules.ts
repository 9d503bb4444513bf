/** The admission rules that need nothing but a workload's traits: all except `signatures`. */
import { posix } from 'node:path'
import { DEFAULT_CAPABILITIES, capabilityName } from '../../formats/capabilities.ts'
import { tryParseReference } from '../../image/oci/reference.ts'
import type { AdmissionRules } from '../../store/tables/policy.ts'
import { isSelected, type Violation, type Workload } from '../workload.ts'
import type { Limit, Trait } from './traits.ts'

/** The rule that judges each type of trait, and its key in the policy file. */
const RULES = {
  image: ['registries', 'registries'],
  privilege: ['privileged', 'privileged'],
  device: ['devices', 'devices'],
  'host-network': ['hostNetwork', 'host-network'],
  capability: ['capabilities', 'capabilities'],
  'root-user': ['rootUser', 'root-user'],
  'host-path': ['bindMounts', 'bind-mounts'],
  'missing-limit': ['limits', 'limits'],
} as const satisfies Record<Trait['type'], readonly [keyof AdmissionRules, string]>

const IMAGE_ID = /^(?:sha256:[0-9a-f]+|[0-9a-f]{64})$/

const LIMIT_OPTIONS: Readonly<Record<Limit, { service: string; container: string }>> = {
  memory: { service: '--limit-memory', container: '--memory' },
  cpus: { service: '--limit-cpu', container: '--cpus' },
  pids: { service: '--limit-pids', container: '--pids-limit' },
}

/** Returns a rule, unless the policy lacks it or makes an exception for the workload. */
export function ruleFor<Name extends keyof AdmissionRules>(
  rules: AdmissionRules,
  name: Name,
  workload: Workload,
): AdmissionRules[Name] | undefined {
  const rule = rules[name]
  return isSelected(rule?.except, workload) ? undefined : rule
}

export function traitViolations(
  rules: AdmissionRules,
  workload: Workload,
  traits: readonly Trait[],
): Violation[] {
  return traits.flatMap((trait) => {
    const [name, rule] = RULES[trait.type]
    const mode = ruleFor(rules, name, workload)?.mode
    if (mode === undefined) return []
    const reason = problemOf(rules, workload, trait)
    return reason === undefined ? [] : [{ rule, mode, field: trait.field, reason }]
  })
}

function problemOf(rules: AdmissionRules, workload: Workload, trait: Trait): string | undefined {
  switch (trait.type) {
    case 'image':
      return registryProblem(trait.reference, rules.registries?.allow)
    case 'capability':
      return capabilityProblem(trait.name, rules.capabilities?.allow)
    case 'host-path':
      return pathProblem(trait, rules.bindMounts?.allow)
    case 'missing-limit':
      return rules.limits?.require.includes(trait.limit) === true
        ? limitProblem(trait.limit, workload)
        : undefined
    case 'privilege':
    case 'device':
    case 'host-network':
    case 'root-user':
      return `${trait.subject} is not allowed; ${trait.advice ?? 'remove this setting'}`
    default:
      return trait satisfies never
  }
}

function registryProblem(reference: string, allowed: readonly string[] = []): string | undefined {
  // A path is always in lower case, but a host may not be.
  const name = tryParseReference(reference)?.name.toLowerCase()
  if (IMAGE_ID.test(reference)) return 'an image ID has no registry; use the name of the image'
  if (name === undefined) return `"${reference}" is not a valid image name; correct it`
  if (allowed.some((prefix) => isWithin(name, prefix))) return undefined
  const advice =
    allowed.length === 0 ? 'the policy allows none' : `use an image from ${either(allowed)}`
  return `${name} is not in an allowed registry; ${advice}`
}

/** Adding a capability that containers have by default only undoes `--cap-drop`. */
function capabilityProblem(written: string, allowed: readonly string[] = []): string | undefined {
  const name = capabilityName(written)
  if (allowed.includes(name) || DEFAULT_CAPABILITIES.includes(name)) return undefined
  const subject = name === 'CAP_ALL' ? 'all capabilities' : name
  const advice = allowed.length === 0 ? 'remove this setting' : `add only ${either(allowed)}`
  return `adding ${subject} is not allowed; ${advice}`
}

function pathProblem(
  { path, subject }: Extract<Trait, { type: 'host-path' }>,
  allowed: readonly string[] = [],
): string | undefined {
  if (allowed.includes('/')) return undefined
  // Where `..` leads depends on the symbolic links before it.
  if (path?.split('/').includes('..') === true) {
    return `${subject} contains ".."; write the path without it`
  }
  if (path !== undefined && allowed.some((root) => isWithin(posix.normalize(path), root))) {
    return undefined
  }
  const advice = allowed.length === 0 ? '' : `, or a path in ${either(allowed)}`
  return `${subject} is not allowed; use an ordinary volume${advice}`
}

function limitProblem(limit: Limit, { kind }: Workload): string {
  const isQuota = kind === 'build' && limit === 'cpus'
  const option = LIMIT_OPTIONS[limit][kind === 'service' ? kind : 'container']
  const noun = { memory: 'memory', cpus: 'CPU', pids: 'process' }[limit]
  return `a ${noun} limit is required; set one with ${isQuota ? '--cpu-quota' : option}`
}

/** Compares whole components, so `/srv2` is not within `/srv`. */
export function isWithin(path: string, root: string): boolean {
  return `${path}/`.startsWith(root.endsWith('/') ? root : `${root}/`)
}

function either(items: readonly string[]): string {
  return items.length < 2 ? items.join('') : `${items.slice(0, -1).join(', ')} or ${items.at(-1)}`
}
