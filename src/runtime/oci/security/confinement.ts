/** Finds the security modules that can confine containers, and explains those that cannot. */
import type { Limitation } from '../../../store/tables/node-limitations.ts'
import type { Confinement } from '../../confinement.ts'
import { formatProbeError } from '../../shared/probe-run.ts'
import { loadAppArmorProfile } from './apparmor.ts'
import { NO_CONTAINER_POLICY, policyLimitation } from './selinux-policy.ts'
import { readSelinuxLabels } from './selinux.ts'

export interface HostConfinement {
  readonly confinement: Confinement
  /** One for each module that is enabled on the host, but that containers do not use. */
  readonly limitations: readonly Limitation[]
}

/** Loads the AppArmor profile, and reads the SELinux labels. */
export async function findConfinement(): Promise<HostConfinement> {
  const limitation = await policyLimitation()
  const labels = limitation === NO_CONTAINER_POLICY ? undefined : await readSelinuxLabels()
  const limitations = limitation === undefined ? [] : [limitation]
  try {
    return { confinement: { labels, appArmorProfile: await loadAppArmorProfile() }, limitations }
  } catch (error) {
    const cause = `the profile did not load: ${formatProbeError(error)}`
    const noProfile: Limitation = {
      affects: ['tasks'],
      message: `containers run without AppArmor, because ${cause}`,
      advice: 'install or repair apparmor_parser, and restart the daemon',
    }
    return { confinement: { labels }, limitations: [...limitations, noProfile] }
  }
}

/** Gives up the host's modules, because a container that used them failed with `failure`. */
export function withoutModules(
  { confinement, limitations }: HostConfinement,
  failure: string,
): HostConfinement {
  const hasLabels = confinement.labels !== undefined
  const modules = [confinement.appArmorProfile !== undefined && 'AppArmor', hasLabels && 'SELinux']
  const names = modules.filter(Boolean).join(' and ')
  const fallback: Limitation = {
    affects: ['tasks'],
    message: `containers run without ${names}, because a confined container failed: ${failure}`,
    advice: 'look for denials in the audit log, fix their cause, and restart the daemon',
  }
  return { confinement: {}, limitations: [...limitations, fallback] }
}
