/** Finds the keepalived processes that a daemon has started. */
import type { Daemon } from '../../scripts/daemon-process.ts'
import { systemClock } from '../../src/base/clock.ts'
import { Keepalived } from '../../src/features/floating-ip/keepalived.ts'
import { startedAddresses } from '../../src/host/floating-addresses.ts'
import { killOrphans, type ProcessIdentity } from '../../src/host/process-identity.ts'

export async function supervisorsOf({ dataDirectory }: Daemon): Promise<ProcessIdentity[]> {
  const reading = startedAddresses(dataDirectory).map((address) =>
    new Keepalived(systemClock, { dataDirectory, address }).supervisor(),
  )
  return (await Promise.all(reading)).filter((identity) => identity !== undefined)
}

/** Kills them together with their supervisors, so the addresses stay on the host's interface. */
export async function killKeepalived(daemon: Daemon): Promise<void> {
  for (const supervisor of await supervisorsOf(daemon)) killOrphans(supervisor)
}
