/**
 * What this node says of itself: read once at start, as it does not change while the daemon runs,
 * but for its addresses.
 */
import { arch, availableParallelism, hostname, totalmem } from 'node:os'
import { globalAddresses } from '../../host/host-addresses.ts'
import type { Interfaces } from '../../host/host-addresses.ts'
import { packageVersion } from '../../host/program-files.ts'
import type { GenericResource } from '../../store/specs/generic-resources.ts'
import type { NodeDescription } from '../../store/tables/nodes.ts'

/** Docker prints the kernel's names of architectures, not Node's. */
const ARCHITECTURES: Readonly<Record<string, string>> = {
  x64: 'x86_64',
  arm64: 'aarch64',
  arm: 'armv7l',
  ia32: 'i686',
}

const NANO = 1_000_000_000

/** This machine, and how it balances. An empty host name means the machine's. */
export function describeNode(
  parts: Pick<NodeDescription, 'hostname' | 'balancer'>,
  generic: readonly GenericResource[] = [],
): Omit<NodeDescription, 'executor'> {
  const limit = process.constrainedMemory()
  const memoryBytes = limit > 0 && limit < totalmem() ? limit : totalmem()
  return {
    platform: { os: process.platform, architecture: ARCHITECTURES[arch()] ?? arch() },
    resources: {
      nanoCpus: availableParallelism() * NANO,
      memoryBytes,
      ...(generic.length === 0 ? {} : { generic }),
    },
    engineVersion: packageVersion(),
    engineLabels: {},
    ...parts,
    hostname: parts.hostname === '' ? hostname() : parts.hostname,
  }
}

/** Addresses by which this host speaks to others, in order. */
export function hostAddresses(interfaces?: Interfaces): readonly string[] {
  return [...new Set(globalAddresses(interfaces).map(({ address }) => address))].toSorted()
}
