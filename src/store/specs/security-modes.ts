/** The modes of a task's seccomp and AppArmor settings, which are case-insensitive. */

interface SecurityModule {
  readonly Mode?: string
}

/** Either word turns off either module. */
export const DISABLED_MODES: readonly string[] = ['disabled', 'unconfined']

export function isDisabled(module: SecurityModule | undefined): boolean {
  return DISABLED_MODES.includes(module?.Mode?.toLowerCase() ?? '')
}

export function isCustom(module: SecurityModule | undefined): boolean {
  return module?.Mode?.toLowerCase() === 'custom'
}
