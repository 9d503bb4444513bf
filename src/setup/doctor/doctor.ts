/**
 * Implements `skein doctor`, which reports what this host supports and what will cause problems. It
 * needs no daemon and makes no permanent changes. Checks are independent: if one cannot run, it
 * reports that and the rest continue.
 */
import { within } from '../../base/deadline.ts'
import { errorText } from '../../base/errors.ts'
import { systemClock, type Clock } from '../../base/clock.ts'
import { withRequiredPrograms } from '../../host/carried/provide.ts'
import { fail, warn, worstLevel, type Check, type FeatureCheck, type Finding } from './finding.ts'
import { hostChecks } from './host-checks.ts'
import { keeperCheck } from './keeper-check.ts'
import { kernelOptionsCheck } from './kernel-options-check.ts'
import { networkChecks, type NetworkOptions } from './network-checks.ts'
import { programChecks, type ProgramOptions } from './program-checks.ts'
import { selinuxCheck } from './selinux-check.ts'
import { storageChecks } from './storage-checks.ts'
import { tpmCheck, type TpmCheckOptions } from './tpm-check.ts'
import { upgradeCheck } from './upgrade-check.ts'
import { watchdogCheck } from './watchdog-check.ts'

interface DoctorOptions extends NetworkOptions, ProgramOptions, TpmCheckOptions {
  readonly featureChecks: readonly FeatureCheck[]
}

/** Timeout for a single check. */
const CHECK_TIMEOUT_MS = 20_000

/** Runs all checks and returns their findings in a fixed order. */
export async function runDoctorChecks(
  options: DoctorOptions,
  clock: Clock = systemClock,
): Promise<readonly Finding[]> {
  const checks = [
    ...hostChecks({ clock }),
    kernelOptionsCheck(),
    ...programChecks(options),
    selinuxCheck,
    ...storageChecks({ clock }, options),
    ...networkChecks(options),
    keeperCheck(options.dataDirectory),
    watchdogCheck(),
    upgradeCheck(options.dataDirectory),
    ...options.featureChecks
      .toSorted((a, b) => a.order - b.order)
      .map((check) => ({
        name: check.name,
        run: () => check.run(check.name, clock, options.dataDirectory),
      })),
    tpmCheck(clock, options),
  ]
  const findings: Finding[] = []
  await withRequiredPrograms(options.dataDirectory, async () => {
    // Run the checks one at a time, so that none of them skews the disk latency measurement.
    for (const check of checks) findings.push(...(await runCheck(check, clock)))
  })
  return findings
}

export { worstLevel }
export type { Finding }

async function runCheck(check: Check, clock: Clock): Promise<readonly Finding[]> {
  const run = async (): Promise<readonly Finding[]> => {
    try {
      const found = await check.run()
      return Array.isArray(found) ? (found as readonly Finding[]) : [found as Finding]
    } catch (error) {
      const advice =
        process.getuid?.() === 0 ? 'check this yourself on the host' : 'run skein doctor as root'
      return [warn(check.name, `could not check: ${errorText(error)}`, advice)]
    }
  }
  const findings = await within(clock, CHECK_TIMEOUT_MS, run())
  const advice = 'check the kernel log (dmesg)'
  return findings ?? [fail(check.name, 'the check timed out after 20 s', advice)]
}
