/** Reports whether SELinux can confine containers. It says nothing on hosts without SELinux. */
import { policyLimitation } from '../../runtime/oci/security/selinux-policy.ts'
import { hasSelinux } from '../../runtime/oci/security/selinux.ts'
import { pass, warn, type Check } from './finding.ts'

const NAME = 'SELinux'

export const selinuxCheck: Check = {
  name: NAME,
  async run() {
    if (!hasSelinux()) return []
    const limitation = await policyLimitation()
    if (limitation === undefined) return pass(NAME, 'the policy can confine containers')
    return warn(NAME, limitation.message, limitation.advice)
  },
}
