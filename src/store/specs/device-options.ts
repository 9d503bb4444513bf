/** The text form of devices and device cgroup rules, in flags, stack files and service labels. */
import { posix } from 'node:path'
import { withoutUndefined } from '../../base/without-undefined.ts'

/** A host device that a container may use. */
export interface DeviceMapping {
  /** A CDI name, or a path on the host. A directory selects all the devices in it. */
  readonly source: string
  /** Path in the container, or the CDI name again. */
  readonly target: string
  /** Any combination of `r` (read), `w` (write) and `m` (mknod). */
  readonly access: string
}

/** A task's access to its host. A field is absent rather than false or empty. */
export interface HostAccess {
  readonly isPrivileged?: boolean
  readonly devices?: readonly DeviceMapping[]
  /** Device cgroup rules, such as `c 1:3 rwm`. */
  readonly deviceRules?: readonly string[]
}

/** A comma-separated list of devices, each in the form of {@link parseDevice}. */
export const DEVICES_LABEL = 'skein.devices'

/** A comma-separated list of rules such as `c 188:* rw`. */
export const DEVICE_RULES_LABEL = 'skein.device-cgroup-rules'

/** With the value `true`, tasks get all capabilities and all devices of their node. */
export const PRIVILEGED_LABEL = 'skein.privileged'

export const CDI_FORM = 'VENDOR/CLASS=NAME'
export const DEVICE_FORM = `/dev/NAME[:/path][:rwm] or ${CDI_FORM}`
export const FULL_ACCESS = 'rwm'

/** Captures the type, the major and minor numbers, and the access of a device cgroup rule. */
export const DEVICE_RULE = /^([abc]) (\d+|\*):(\d+|\*) ([rwm]{1,3})$/

/**
 * These limits exist because every node polls and reports the devices that services ask for.
 * @limit services Devices of a service.
 */
export const DEVICES_MAX = 32
const PATH_BYTES_MAX = 255

/**
 * A path whose colons are followed by a number or a hexadecimal byte, as in the PCI, USB and MAC
 * addresses in udev's names. Any other colon is more likely a mistake, such as `:ro`.
 */
const PATH = String.raw`/(?:[^:]|:(?=\d|[\da-fA-F]{2}(?![a-zA-Z])))*`
const SHORT_FORM = new RegExp(`^(${PATH})(?::(${PATH}))?(?::([rwm]{1,3}))?$`)

/** With all three parts present, a colon in a path is unambiguous unless a slash follows it. */
const FULL_FORM = /^(\/(?:(?!:\/).)*):(\/(?:(?!:\/).)*):([rwm]{1,3})$/

/** Whether the text is a name of the Container Device Interface, such as `nvidia.com/gpu=all`. */
export function isCdiName(text: string): boolean {
  return /^[a-z][\w.-]*\/[a-z][\w.-]*=[a-z\d](?:[\w.:-]*[a-z\d])?$/i.test(text)
}

/** The node's CDI spec decides on the paths and the access of such a device. */
export function cdiDevice(name: string): DeviceMapping {
  return { source: name, target: name, access: FULL_ACCESS }
}

/** Returns the distinct CDI names among the devices. */
export function cdiNames(devices: readonly DeviceMapping[] = []): string[] {
  return [...new Set(devices.map(({ source }) => source).filter(isCdiName))]
}

/** Parses a CDI name or `SOURCE[:TARGET][:ACCESS]`. Returns undefined for any other text. */
export function parseDevice(text: string): DeviceMapping | undefined {
  if (isCdiName(text)) return cdiDevice(text)
  const [, source, target = source, access = FULL_ACCESS] =
    SHORT_FORM.exec(text) ?? FULL_FORM.exec(text) ?? []
  return source === undefined || target === undefined ? undefined : { source, target, access }
}

/** Returns the shortest text from which {@link parseDevice} reads the same device. */
export function deviceText({ source, target, access }: DeviceMapping): string {
  const suffix = access === FULL_ACCESS ? '' : `:${access}`
  const short = `${source}${target === source ? '' : `:${target}`}${suffix}`
  const parsed = parseDevice(short)
  const isSame = parsed?.source === source && parsed.target === target
  return isSame ? short : `${source}:${target}:${access}`
}

/** Parses one device of a service. Returns the problem if it is invalid. */
export function parseServiceDevice(text: string): DeviceMapping | string {
  const device = parseDevice(text.trim())
  if (device === undefined) return `must have the form ${DEVICE_FORM}`
  if (/[,\p{Cc}]/u.test(text.trim())) return 'must not contain a comma or a control character'
  const [source, target] = [normalisePath(device.source), normalisePath(device.target)]
  if (source === '' || target === '') return 'must name a device, not the root directory'
  if ([source, target].some((path) => Buffer.byteLength(path) > PATH_BYTES_MAX)) {
    return `must not have a path longer than ${PATH_BYTES_MAX} bytes`
  }
  return { source, target, access: device.access }
}

function normalisePath(path: string): string {
  return posix.normalize(path).replace(/\/$/, '')
}

/** Parses the value of {@link DEVICES_LABEL}. Returns the problem if it is invalid. */
export function parseDevices(value: string): readonly DeviceMapping[] | string {
  const byTarget = new Map<string, DeviceMapping>()
  for (const item of listItems(value)) {
    const device = parseServiceDevice(item)
    if (typeof device === 'string') return `"${item}" ${device}`
    if (byTarget.has(device.target) && !isCdiName(item)) {
      return `two devices have the path ${device.target}`
    }
    byTarget.set(device.target, device)
  }
  if (byTarget.size > DEVICES_MAX) return `a service can have at most ${DEVICES_MAX} devices`
  return [...byTarget.values()]
}

export const RULE_PROBLEM = 'must have the form "TYPE MAJOR:MINOR ACCESS", such as "c 188:* rw"'

/** Returns the rule with normal spacing, or undefined if it is invalid. */
export function parseDeviceRule(text: string): string | undefined {
  const rule = text.trim().replaceAll(/\s+/g, ' ')
  // The kernel's device numbers have at most seven digits.
  return DEVICE_RULE.test(rule) && !/\d{8}/.test(rule) ? rule : undefined
}

/** Parses the value of {@link DEVICE_RULES_LABEL}. Returns the problem if it is invalid. */
export function parseDeviceRules(value: string): readonly string[] | string {
  const items = listItems(value)
  const invalid = items.find((item) => parseDeviceRule(item) === undefined)
  if (invalid !== undefined) return `"${invalid}" ${RULE_PROBLEM}`
  return [...new Set(items.flatMap((item) => parseDeviceRule(item) ?? []))]
}

/** Parses the value of {@link PRIVILEGED_LABEL}. Returns undefined if it is invalid. */
export function parsePrivileged(value: string): boolean | undefined {
  const word = value.trim().toLowerCase()
  return word === 'true' || word === 'false' ? word === 'true' : undefined
}

/** Returns the run options that the labels set, leaving out invalid values. */
export function deviceOptions(labels: Readonly<Record<string, string>>): HostAccess {
  return withoutUndefined({
    isPrivileged: parsePrivileged(labels[PRIVILEGED_LABEL] ?? '') || undefined,
    devices: nonEmptyList(parseDevices(labels[DEVICES_LABEL] ?? '')),
    deviceRules: nonEmptyList(parseDeviceRules(labels[DEVICE_RULES_LABEL] ?? '')),
  })
}

function nonEmptyList<T>(parsed: readonly T[] | string): readonly T[] | undefined {
  return typeof parsed === 'string' || parsed.length === 0 ? undefined : parsed
}

/** Splits a label's value at its commas. */
export function listItems(value = ''): string[] {
  return value
    .split(',')
    .map((item) => item.trim())
    .filter((item) => item !== '')
}
