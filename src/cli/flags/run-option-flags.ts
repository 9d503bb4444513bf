/** The flags of `service create` and `service update` that are shorthand for `skein.*` labels. */
import {
  DEVICES_LABEL,
  DEVICE_FORM,
  DEVICE_RULES_LABEL,
  PRIVILEGED_LABEL,
  RULE_PROBLEM,
  cdiDevice,
  deviceText,
  listItems,
  parseDeviceRule,
  parseServiceDevice,
  type DeviceMapping,
} from '../../store/specs/device-options.ts'
import { RUNTIME_LABEL, RUNTIME_NAME_FORM, isRuntimeName } from '../../store/specs/run-options.ts'
import type { Labels, ServiceSpec } from '../../store/specs/spec.ts'
import { USERNS_LABEL, parseUsernsMode } from '../../store/specs/user-namespace.ts'
import type { Arguments } from '../parser/arguments.ts'
import { CommandError, invalidFlag, type Flag } from '../parser/command.ts'
import { parseGpus } from './gpu-flag.ts'

export const RUN_OPTION_FLAGS: readonly Flag[] = [
  { name: 'device', kind: 'list', help: `Add a device of the node: ${DEVICE_FORM}` },
  { name: 'device-cgroup-rule', kind: 'list', help: 'Allow devices by number: "c 188:* rw"' },
  {
    name: 'gpus',
    kind: 'list',
    help: 'GPUs of each task: "all", a number or device=ID (0 for none)',
  },
  {
    name: 'privileged',
    kind: 'boolean',
    help: 'Give the tasks full access to their nodes (--privileged=false to revoke it)',
  },
  { name: 'runtime', kind: 'string', help: 'Runtime of the tasks ("" for the node\'s default)' },
  {
    name: 'userns',
    kind: 'string',
    help: 'User namespace: "remap" or "host" ("" for the node\'s default)',
  },
]

/** Returns the spec with the labels that the flags set or remove. @throws CommandError */
export function withRunOptionFlags(args: Arguments, spec: ServiceSpec): ServiceSpec {
  const labels = spec.Labels ?? {}
  const changes = Object.entries({
    [DEVICES_LABEL]: updateDevices(args, labels),
    [DEVICE_RULES_LABEL]: updateRules(args, labels),
    [PRIVILEGED_LABEL]: args.has('privileged') ? String(args.flag('privileged') || '') : undefined,
    [RUNTIME_LABEL]: parseRuntime(args),
    [USERNS_LABEL]: parseUserns(args),
  }).filter(([, value]) => value !== undefined)
  if (changes.length === 0) return spec
  const updated: Record<string, string> = { ...labels }
  for (const [label, value] of changes) {
    if (value) updated[label] = value
    else delete updated[label]
  }
  return { ...spec, Labels: updated }
}

function parseUserns(args: Arguments): string | undefined {
  const mode = args.text('userns')?.trim().toLowerCase()
  if (!mode || parseUsernsMode(mode) !== undefined) return mode
  throw invalidFlag('userns', mode, 'must be "remap" or "host"')
}

function parseRuntime(args: Arguments): string | undefined {
  const name = args.text('runtime')?.trim()
  if (!name || isRuntimeName(name)) return name
  throw invalidFlag('runtime', name, `must be ${RUNTIME_NAME_FORM}`)
}

/** `--device-add` replaces the device with the same target, and `--gpus` replaces all GPUs. */
function updateDevices(args: Arguments, labels: Labels): string | undefined {
  const parse = (flag: string): DeviceMapping[] =>
    args.list(flag).map((text) => parseDeviceFlag(flag, text))
  const [created, added, removed] = [parse('device'), parse('device-add'), parse('device-rm')]
  const gpus = args.has('gpus') ? args.list('gpus').flatMap(parseGpus).map(cdiDevice) : undefined
  if (created.length + added.length + removed.length === 0 && gpus === undefined) return undefined
  const current = listItems(labels[DEVICES_LABEL]).map((text) => parseDeviceFlag('label', text))
  const unknown = removed.find((pattern) => !current.some((device) => matches(device, pattern)))
  if (unknown !== undefined) {
    throw notFoundError(`device ${deviceText(unknown)}`, current.map(deviceText))
  }
  const kept = current
    .filter((device) => !removed.some((pattern) => matches(device, pattern)))
    .filter(({ source }) => gpus === undefined || !/^[^/]+\/gpu=/.test(source))
  const byTarget = new Map(
    [...kept, ...added, ...(gpus ?? [])].map((device) => [device.target, device]),
  )
  return [...byTarget.values(), ...created].map(deviceText).join(',')
}

/** A single path in `pattern` matches the path on the node or in the container. */
function matches(device: DeviceMapping, { source, target }: DeviceMapping): boolean {
  if (source === target) return device.source === source || device.target === target
  return device.source === source && device.target === target
}

function parseDeviceFlag(flag: string, text: string): DeviceMapping {
  const device = parseServiceDevice(text)
  if (typeof device === 'string') throw invalidFlag(flag, text, device)
  return device
}

function updateRules(args: Arguments, labels: Labels): string | undefined {
  const parse = (flag: string): string[] => args.list(flag).map((text) => parseRuleFlag(flag, text))
  const added = [...parse('device-cgroup-rule'), ...parse('device-cgroup-rule-add')]
  const removed = parse('device-cgroup-rule-rm')
  if (added.length + removed.length === 0) return undefined
  const current = listItems(labels[DEVICE_RULES_LABEL]).map((text) => parseRuleFlag('label', text))
  const unknown = removed.find((rule) => !current.includes(rule))
  if (unknown !== undefined) throw notFoundError(`device cgroup rule "${unknown}"`, current)
  return [...new Set([...current.filter((rule) => !removed.includes(rule)), ...added])].join(',')
}

function parseRuleFlag(flag: string, text: string): string {
  const rule = parseDeviceRule(text)
  if (rule === undefined) throw invalidFlag(flag, text, RULE_PROBLEM)
  return rule
}

/** Ignoring a misspelt removal would leave the service with access that it should lose. */
function notFoundError(subject: string, current: readonly string[]): CommandError {
  return new CommandError(`the service has no ${subject}; it has ${current.join(', ') || 'none'}`)
}
