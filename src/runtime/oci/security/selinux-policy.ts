/** Checks that the host's SELinux policy can confine Skein's containers. */
import { writeFile } from 'node:fs/promises'
import { hasErrno } from '../../../base/errors.ts'
import { readTextFile } from '../../../base/json-file.ts'
import type { Limitation } from '../../../store/tables/node-limitations.ts'
import { hasSelinux, readSelinuxLabels } from './selinux.ts'

/** The reference policy gives crun this label. Fedora's policy does not have it. */
export const REFERENCE_POLICY_LABEL = 'system_u:object_r:container_engine_exec_t:s0'

/** The daemon's label, on hosts that have the module in `setup/install/selinux-module.ts`. */
export const DAEMON_LABEL = 'system_u:system_r:skein_t:s0'

export const NO_CONTAINER_POLICY: Limitation = {
  affects: ['tasks'],
  message: 'containers run without SELinux, because the policy has no labels for containers',
  advice: 'install container-selinux, and restart the daemon',
}

export const NO_MODULE: Limitation = {
  affects: ['tasks'],
  message: 'this SELinux policy needs the module skein to run containers, and it is not installed',
  advice: 'run "dpkg-reconfigure skein", or if Skein is not a package: skein daemon --install',
}

/** Returns what the host's policy lacks. Hosts without SELinux lack nothing. */
export async function policyLimitation(): Promise<Limitation | undefined> {
  if (!hasSelinux()) return undefined
  const labels = await readSelinuxLabels()
  if (labels === undefined || !(await isKnownLabel(labels.process))) return NO_CONTAINER_POLICY
  const isEnforcing = (await readTextFile('/sys/fs/selinux/enforce')) === '1'
  const needsModule = isEnforcing && (await isKnownLabel(REFERENCE_POLICY_LABEL))
  return needsModule && !(await isKnownLabel(DAEMON_LABEL)) ? NO_MODULE : undefined
}

/** Asks the kernel whether the label is valid, as security_check_context(3) does. */
async function isKnownLabel(label: string): Promise<boolean> {
  try {
    await writeFile('/sys/fs/selinux/context', label, { flag: 'r+' })
    return true
  } catch (error) {
    if (hasErrno(error, 'EINVAL')) return false
    throw error
  }
}
