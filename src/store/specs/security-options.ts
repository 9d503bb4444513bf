/** Parses `--security-opt`, which a stack file calls `security_opt`. */
import type { ContainerSpec } from './spec.ts'

export type Privileges = NonNullable<ContainerSpec['Privileges']>

/** Returns the settings that an option stands for, or undefined if Skein does not support it. */
export function parseSecurityOption(option: string): Privileges | undefined {
  const [, key = option, value = ''] = /^([a-z-]+)[=:]([\s\S]*)$/.exec(option) ?? []
  if (key === 'no-new-privileges') return { NoNewPrivileges: value !== 'false' }
  if (key === 'apparmor' && value === 'unconfined') return { AppArmor: { Mode: 'disabled' } }
  if (key === 'label' && value === 'disable') return { SELinuxContext: { Disable: true } }
  const [, kind, name = ''] = /^(user|role|type|level):(.+)$/.exec(value) ?? []
  if (key === 'label' && kind !== undefined) {
    const field = kind.replace(/^./, (first) => first.toUpperCase())
    return { SELinuxContext: { [field]: name } }
  }
  return key === 'seccomp' ? { Seccomp: parseSeccomp(value) } : undefined
}

/** A later option replaces an earlier one, but the parts of an SELinux label add up. */
export function mergePrivileges(options: readonly Privileges[]): Privileges {
  let merged: Privileges = {}
  for (const option of options) {
    const SELinuxContext = { ...merged.SELinuxContext, ...option.SELinuxContext }
    merged = { ...merged, ...option, ...(option.SELinuxContext && { SELinuxContext }) }
  }
  return merged
}

/** `value` is a keyword or the profile itself, which the client has read from a file. */
function parseSeccomp(value: string): NonNullable<Privileges['Seccomp']> {
  if (value === 'unconfined') return { Mode: 'unconfined' }
  if (value === 'builtin') return { Mode: 'default' }
  return { Mode: 'custom', Profile: Buffer.from(value).toString('base64') }
}
