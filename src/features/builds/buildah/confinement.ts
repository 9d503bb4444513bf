/** Confines RUN steps like this node's containers. */
import { writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import type { Confinement } from '../../../runtime/confinement.ts'
import { seccompFilter } from '../../../runtime/oci/security/seccomp.ts'

/** Docker's defaults without NET_RAW, since RUN steps share the node's network, and MKNOD. */
export const CAPABILITIES: readonly string[] = (
  'AUDIT_WRITE CHOWN DAC_OVERRIDE FOWNER FSETID KILL NET_BIND_SERVICE SETFCAP SETGID SETPCAP ' +
  'SETUID SYS_CHROOT'
)
  .split(' ')
  .map((name) => `CAP_${name}`)

/**
 * Writes the seccomp profile to `directory`, and returns the values for `--security-opt`. Buildah's
 * own profile allows more than Docker's, such as new user namespaces and AF_ALG sockets. Buildah
 * chooses SELinux labels by itself, but no AppArmor profile.
 */
export async function securityOptions(
  { appArmorProfile, labels }: Confinement,
  directory: string,
): Promise<readonly string[]> {
  const profile = join(directory, 'seccomp.json')
  await writeFile(profile, JSON.stringify(seccompFilter(CAPABILITIES, process.arch)))
  return [
    `seccomp=${profile}`,
    ...(appArmorProfile === undefined ? [] : [`apparmor=${appArmorProfile}`]),
    ...(labels === undefined ? ['label=disable'] : []),
  ]
}
