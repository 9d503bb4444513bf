/** Changes which devices a running container may open, which `runc update` cannot do. */
import { existsSync } from 'node:fs'
import { writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { parseRule, type DeviceRule } from '../oci/devices.ts'
import type { Cgroups } from '../operations/cgroup.ts'
import { replaceDeviceFilter } from './device-filter.ts'

/**
 * The rules that runc adds for every container: creating nodes, and using null, zero, full, random,
 * urandom, tty, ptmx, pseudo-terminals and tun. With cgroup v2, the first change to a container's
 * devices replaces its runtime's default rules with these, even if that runtime is not runc.
 */
const RUNTIME_RULES: readonly DeviceRule[] = [
  'a *:* m',
  ...'1:3 1:5 1:7 1:8 1:9 5:0 5:2 136:* 10:200'.split(' ').map((number) => `c ${number} rwm`),
].flatMap(parseRule)

/** Every rule allows access to one type of device. */
interface RuleChange {
  /** Rules that stay in force. */
  readonly fixed: readonly DeviceRule[]
  readonly before: readonly DeviceRule[]
  readonly after: readonly DeviceRule[]
}

/** Idempotent. A device that stays allowed can be opened throughout. */
export async function changeDeviceRules(cgroups: Cgroups, change: RuleChange): Promise<void> {
  const wanted = [...RUNTIME_RULES, ...change.fixed, ...change.after]
  const [controller, unified] = [cgroups.get('devices'), cgroups.get('unified')]
  if (controller === undefined) {
    // On a hybrid host without the controller, the path of the unified cgroup does not exist.
    if (unified !== undefined && existsSync(unified)) replaceDeviceFilter(unified, wanted)
    return
  }
  for (const rule of change.before) {
    // cgroup v1 merges the rules for one number into a single entry.
    const kept = wanted.filter((other) => numberOf(other) === numberOf(rule))
    const lost = Array.from(rule.access).filter(
      (mode) => !kept.some(({ access }) => access.includes(mode)),
    )
    if (lost.length === 0) continue
    await writeFile(join(controller, 'devices.deny'), `${numberOf(rule)} ${lost.join('')}`)
  }
  for (const rule of change.after) {
    await writeFile(join(controller, 'devices.allow'), `${numberOf(rule)} ${rule.access}`)
  }
}

function numberOf({ type, major, minor }: DeviceRule): string {
  return `${type} ${major ?? '*'}:${minor ?? '*'}`
}
