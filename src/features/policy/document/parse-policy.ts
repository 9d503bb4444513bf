/**
 * Validates and normalises a policy document. The CLI runs this to report line numbers, and the
 * daemon runs it on whatever is posted to it.
 */
import { posix } from 'node:path'
import { withoutUndefined } from '../../../base/without-undefined.ts'
import { PathError, type Path } from '../../../formats/value-path.ts'
import { isRecord } from '../../../store/plain-value.ts'
import type {
  AdmissionRules,
  CosignKey,
  NetworkRule,
  PolicyRule,
  PolicySpec,
  Selector,
} from '../../../store/tables/policy.ts'
import { readCosignKey, type KeyFileReader } from './cosign-keys.ts'
import { destinationText, readDestination } from './destinations.ts'
import { invalidValue, listOf, oneOf, readBoolean, readMapping, readText, setOf } from './values.ts'
import type { Reader } from './values.ts'
import { findClosest } from '../../../base/suggestions.ts'
import { ALL_CAPABILITIES, capabilityName } from '../../../formats/capabilities.ts'
import { registryHost } from '../../../formats/image-registry.ts'
import { tryParseReference } from '../../../image/oci/reference.ts'

const HUB_ALIASES = /^(?:index|registry-1)\.docker\.io$/

/** Linux's `PATH_MAX`. */
const PATH_LENGTH_MAX = 4096

/** @limit access Rules of the policy, as JSON. Every node holds them. */
const POLICY_BYTES_MAX = 128 * 1024

const ADMISSION_KEYS = [
  'signatures',
  'registries',
  'privileged',
  'devices',
  'host-network',
  'capabilities',
  'root-user',
  'bind-mounts',
  'limits',
] as const

const DEFAULT_LIMITS = ['cpus', 'memory'] as const

const NAME = /^[a-zA-Z0-9][\w.-]{0,63}$/

const readMode = oneOf(['warn', 'enforce'])
const readLimit = oneOf(['memory', 'cpus', 'pids'])

/**
 * @param readKeyFile if omitted, keys must be inline
 * @throws PathError
 */
export function parsePolicy(document: unknown, readKeyFile?: KeyFileReader): PolicySpec {
  const root = readMapping(document, [], ['admission', 'network'])
  const admission =
    root.optional('admission', (value, path) => readAdmission(value, path, readKeyFile)) ?? {}
  const readRules = listOf(readNetworkRule, ({ name }) => `the name "${name}"`)
  const spec = { admission, network: root.optional('network', readRules) ?? [] }
  if (Object.keys(admission).length + spec.network.length === 0) {
    throw new PathError([], 'the policy has no rules; to remove the policy, run: skein policy rm')
  }
  if (Buffer.byteLength(JSON.stringify(spec)) > POLICY_BYTES_MAX) {
    throw new PathError([], `the policy is too large (the limit is ${POLICY_BYTES_MAX} bytes)`)
  }
  return spec
}

function readAdmission(value: unknown, path: Path, readKeyFile?: KeyFileReader): AdmissionRules {
  const rules = readMapping(value, path, ADMISSION_KEYS)
  const allowing = (read: Reader<string>): Reader<PolicyRule & { allow: readonly string[] }> =>
    ruleWith('allow', setOf(read), (allow = []) => ({ allow }))
  return withoutUndefined({
    signatures: rules.optional(
      'signatures',
      ruleWith('cosign-keys', keyList(readKeyFile), (cosignKeys = []) => ({ cosignKeys })),
    ),
    registries: rules.optional('registries', allowing(readRegistry)),
    privileged: rules.optional('privileged', readPlainRule),
    devices: rules.optional('devices', readPlainRule),
    hostNetwork: rules.optional('host-network', readPlainRule),
    capabilities: rules.optional('capabilities', allowing(readCapability)),
    rootUser: rules.optional('root-user', readPlainRule),
    bindMounts: rules.optional('bind-mounts', allowing(readHostPath)),
    limits: rules.optional(
      'limits',
      ruleWith('require', readLimits, (require = DEFAULT_LIMITS) => ({ require })),
    ),
  })
}

/** A rule is a mode, or a mapping. Without a mode it is enforced, which is the safe default. */
function readPlainRule(value: unknown, path: Path, otherKeys: readonly string[] = []): PolicyRule {
  if (!isRecord(value) && !Array.isArray(value)) return { mode: readMode(value, path) }
  const rule = readMapping(value, path, ['mode', 'except', ...otherKeys])
  const mode = rule.optional('mode', readMode) ?? 'enforce'
  return { mode, ...withoutUndefined({ except: rule.optional('except', readSelector) }) }
}

/** Reads a rule that has one more key, whose value `build` turns into the stored fields. */
function ruleWith<T, F>(
  key: string,
  read: Reader<T>,
  build: (value?: T) => F,
): Reader<PolicyRule & F> {
  return (value, path) => {
    const rule = readPlainRule(value, path, [key])
    const hasKey = isRecord(value) && key in value
    return { ...rule, ...build(hasKey ? read(value[key], [...path, key]) : undefined) }
  }
}

function keyList(readKeyFile: KeyFileReader | undefined): Reader<readonly CosignKey[]> {
  return setOf(
    (value, path) => readCosignKey(value, path, readKeyFile),
    ({ name }) => `the name "${name}"`,
  )
}

function readLimits(value: unknown, path: Path): readonly ReturnType<typeof readLimit>[] {
  const limits = setOf(readLimit)(value, path)
  if (limits.length > 0) return limits
  throw new PathError(path, 'is empty; list memory, cpus or pids, or remove the rule')
}

function readNetworkRule(value: unknown, path: Path): NetworkRule {
  const rule = readMapping(value, path, ['name', 'mode', 'target', 'from', 'to', 'except'])
  const name = rule.required('name', readRuleName)
  const mode = rule.optional('mode', readMode) ?? 'enforce'
  const target = rule.required('target', readServices)
  if (Object.keys(target).length === 0) {
    throw new PathError([...path, 'target'], 'selects nothing; list stacks or services')
  }
  const from = rule.optional('from', readSelector)
  const to = rule.optional('to', setOf(readDestination, destinationText))
  if (from === undefined && to === undefined) {
    throw new PathError(path, 'restricts nothing; add "from", "to" or both')
  }
  const except = rule.optional('except', readServices)
  return { name, mode, target, ...withoutUndefined({ from, to, except }) }
}

function readRuleName(value: unknown, path: Path): string {
  const name = readName(value, path)
  if (!ADMISSION_KEYS.some((key) => key === name)) return name
  throw invalidValue(name, path, 'is the name of an admission rule; choose another')
}

/** Omits the fields that select nothing, so that equivalent selectors are equal. */
function readSelector(value: unknown, path: Path): Selector {
  const selector = readMapping(value, path, ['stacks', 'services', 'containers'])
  const stacks = selector.optional('stacks', setOf(readName)) ?? []
  const services = selector.optional('services', setOf(readName)) ?? []
  return {
    ...(stacks.length > 0 && { stacks }),
    ...(services.length > 0 && { services }),
    ...(selector.optional('containers', readBoolean) === true && { containers: true }),
  }
}

function readServices(value: unknown, path: Path): Selector {
  const selector = readSelector(value, path)
  if (selector.containers !== true) return selector
  const problem = 'a network rule restricts only services; containers can be listed under "from"'
  throw new PathError([...path, 'containers'], problem)
}

function readName(value: unknown, path: Path): string {
  const name = readText(value, path)
  if (NAME.test(name)) return name
  if (name.includes('*')) throw invalidValue(name, path, 'has a wildcard; list each name')
  const rule = 'use up to 64 letters, digits, dots, dashes or underscores'
  throw invalidValue(name, path, `is not a valid name; ${rule}`)
}

/** Returns `host` or `host/prefix`. */
function readRegistry(value: unknown, path: Path): string {
  const text = readText(value, path)
  const [first = '', ...segments] = text
    .replace(/^https?:\/\//i, '')
    .replace(/\/\*{0,2}$/, '')
    .split('/')
  const host = first.toLowerCase().replace(HUB_ALIASES, 'docker.io')
  const prefix = [host, ...segments].join('/')
  if (prefix.includes('*')) {
    throw invalidValue(text, path, 'has a wildcard; list each registry or repository prefix')
  }
  if (registryHost(`${host}/`) === undefined) {
    const namespace = segments.length > 0 || host === 'library' ? '' : 'library/'
    const advice = `for Docker Hub, write docker.io/${namespace}${prefix}`
    throw invalidValue(text, path, `does not start with a registry; ${advice}`)
  }
  if (tryParseReference(`${prefix}/image`) !== undefined) return prefix
  const expected = 'such as ghcr.io or ghcr.io/acme, in lower case and without a tag or digest'
  throw invalidValue(text, path, `is not a registry or repository prefix, ${expected}`)
}

function readCapability(value: unknown, path: Path): string {
  const text = readText(value, path)
  const name = capabilityName(text)
  if (ALL_CAPABILITIES.includes(name)) return name
  if (name === 'CAP_ALL') {
    throw invalidValue(text, path, 'would allow everything; remove the rule, or use "except"')
  }
  const closest = findClosest(
    name.slice('CAP_'.length, 40),
    ALL_CAPABILITIES.map((known) => known.slice('CAP_'.length)),
  )
  const advice = closest === undefined ? '' : `; did you mean "${closest}"?`
  throw invalidValue(text, path, `is not a Linux capability${advice}`)
}

/** Returns an absolute path without a trailing slash. */
function readHostPath(value: unknown, path: Path): string {
  const text = readText(value, path)
  if (!text.startsWith('/')) throw invalidValue(text, path, 'is not an absolute path')
  if (text.length > PATH_LENGTH_MAX) throw invalidValue(text, path, 'is too long')
  if (/\p{Cc}/u.test(text)) throw invalidValue(text, path, 'contains a control character')
  if (text.split('/').includes('..')) throw invalidValue(text, path, 'must not contain ".."')
  if (text.includes('*')) {
    throw invalidValue(text, path, 'has a wildcard; a path already covers everything below it')
  }
  return posix.resolve(text)
}
