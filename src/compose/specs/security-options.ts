/**
 * Converts a service's SELinux settings, which `docker stack` ignores. They have no effect on other
 * hosts. The remaining entries of `security_opt` would have one, so they stay ignored.
 */
import { RELABEL_LABEL, findRelabelMode, relabelKey } from '../../store/specs/relabel-options.ts'
import { mergePrivileges, parseSecurityOption } from '../../store/specs/security-options.ts'
import type { Privileges } from '../../store/specs/security-options.ts'
import type { Labels } from '../../store/specs/spec.ts'
import type { Service } from '../service-schema.ts'

export function selinuxPrivileges({ security_opt: options }: Service): Privileges {
  return mergePrivileges([options].flat().flatMap((option) => parseLabelOption(option) ?? []))
}

export function hasIgnoredSecurityOption({ security_opt: options = [] }: Service): boolean {
  return [options].flat().some((option) => parseLabelOption(option) === undefined)
}

/** Returns the container label that lists the bind mounts with `z` or `Z`, if there are any. */
export function relabelLabels({ volumes = [] }: Service): Labels {
  const items = volumes.flatMap(({ type, target = '', bind }) => {
    const mode = type === 'bind' ? findRelabelMode([bind?.selinux ?? '']) : undefined
    return mode === undefined ? [] : `${relabelKey(target)}:${mode}`
  })
  return items.length === 0 ? {} : { [RELABEL_LABEL]: items.join(',') }
}

function parseLabelOption(option: unknown): Privileges | undefined {
  const privileges = typeof option === 'string' ? parseSecurityOption(option) : undefined
  return privileges?.SELinuxContext && privileges
}
