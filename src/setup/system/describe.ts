/**
 * Builds this node's description. Apart from the addresses, it does not change while the daemon
 * runs, so it is read once at start-up.
 */
import { arch, availableParallelism, hostname, totalmem, networkInterfaces } from 'node:os'
import { confidentialLabels } from '../../host/confidential-computing.ts'
import { globalAddresses, namedBridgeAddresses } from '../../host/host-addresses.ts'
import type { Interfaces } from '../../host/host-addresses.ts'
import { packageVersion } from '../../host/program-files.ts'
import type { GenericResource } from '../../store/specs/generic-resources.ts'
import type { NodeDescription } from '../../store/tables/nodes.ts'

/** Docker reports the kernel's architecture names rather than Node's. */
const ARCHITECTURES: Readonly<Record<string, string>> = {
  x64: 'x86_64',
  arm64: 'aarch64',
  arm: 'armv7l',
  ia32: 'i686',
}

const NANO = 1_000_000_000

/** Describes this machine and its load balancer. An empty hostname defaults to the machine's. */
export function describeNode(
  fields: Pick<NodeDescription, 'hostname' | 'balancer'>,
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
    engineLabels: confidentialLabels(),
    ...fields,
    hostname: fields.hostname === '' ? hostname() : fields.hostname,
  }
}

/** Returns the sorted addresses that this host can use to reach other hosts. */
export function hostAddresses(interfaces: Interfaces = networkInterfaces()): readonly string[] {
  const all = [...globalAddresses(interfaces), ...namedBridgeAddresses(interfaces)]
  return [...new Set(all.map(({ address }) => address))].toSorted()
}
