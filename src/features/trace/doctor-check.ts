/** Reports whether `skein trace` works on this machine, by attaching its programs for a moment. */
import type { Clock } from '../../base/clock.ts'
import { errorText, isSwarmError } from '../../base/errors.ts'
import { pass, type Finding } from '../../setup/doctor/finding.ts'
import { KernelProbe } from './kernel-probe.ts'

export async function checkTracing(check: string, clock: Clock): Promise<Finding> {
  try {
    const probe = await KernelProbe.attach(clock)
    probe[Symbol.dispose]()
    return pass(check, 'skein trace can attach its eBPF programs')
  } catch (error) {
    if (!isSwarmError(error, 'FAILED_PRECONDITION')) throw error
    // Nothing else depends on tracing, so this is not worth a warning.
    return pass(check, `skein trace (optional) is unavailable: ${errorText(error)}`)
  }
}
