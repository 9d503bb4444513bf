/** The schemas of a service's `devices`, `device_cgroup_rules`, `runtime` and `userns_mode`. */
import * as z from 'zod'
import {
  FULL_ACCESS,
  RULE_PROBLEM,
  deviceText,
  parseDeviceRule,
  parseServiceDevice,
} from '../store/specs/device-options.ts'
import { RUNTIME_NAME_FORM, isRuntimeName } from '../store/specs/run-options.ts'
import { parseUsernsMode } from '../store/specs/user-namespace.ts'
import { ParseError, listOf, mapping, parsedString, text } from './fields.ts'

function checkDevice(entry: string): string {
  const device = parseServiceDevice(entry)
  if (typeof device !== 'string') return entry.trim()
  throw new ParseError(`"${entry}" ${device}`)
}

const longDevice = mapping({ source: text, target: text, permissions: text })
  .transform(({ source = '', target, permissions }) =>
    deviceText({ source, target: target || source, access: permissions || FULL_ACCESS }),
  )
  .pipe(parsedString(checkDevice))

/** Unlike other lists, devices are converted to the short syntax, which `stack config` prints. */
export const devices = listOf<string>((entry) => [checkDevice(entry)], longDevice)

/** Returns a valid entry's path in the container, by which the entries of two files are merged. */
export function deviceTarget(entry: unknown): string {
  const device = parseServiceDevice(String(entry))
  return typeof device === 'string' ? String(entry) : device.target
}

export const deviceRules = z.array(
  parsedString((entry) => {
    const rule = parseDeviceRule(entry)
    if (rule === undefined) throw new ParseError(`"${entry}" ${RULE_PROBLEM}`)
    return rule
  }),
)

export const runtime = parsedString((name) => {
  if (name === '' || isRuntimeName(name)) return name
  throw new ParseError(`must be ${RUNTIME_NAME_FORM}, not "${name}"`)
})

export const usernsMode = parsedString((value) => {
  const mode = value.trim().toLowerCase()
  if (mode === '' || parseUsernsMode(mode) !== undefined) return mode
  throw new ParseError(`must be "remap" or "host", not "${value}"`)
})
