/** Reports whether `skein trace` works on this machine, by attaching its programs for a moment. */
import type { Clock } from '../../base/clock.ts'
import { errorText, isSwarmError } from '../../base/errors.ts'
import { pass, type Check, type Finding } from '../../setup/doctor/finding.ts'

const NAME = 'tracing'

export function traceCheck(clock: Clock): Check {
  return { name: NAME, run: () => checkTracing(clock) }
}

async function checkTracing(clock: Clock): Promise<Finding> {
  const { KernelProbe } = await import('./kernel-probe.ts')
  try {
    const probe = await KernelProbe.attach(clock)
    probe[Symbol.dispose]()
    return pass(NAME, 'skein trace can attach its eBPF programs')
  } catch (error) {
    if (!isSwarmError(error, 'FAILED_PRECONDITION')) throw error
    // Nothing else depends on tracing, so this is not worth a warning.
    return pass(NAME, `skein trace (optional) is unavailable: ${errorText(error)}`)
  }
}
