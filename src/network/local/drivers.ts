/** Opens the components that program the kernel for node-local networks. */
import { errorText } from '../../base/errors.ts'
import type { NativeLoad } from '../../host/addon.ts'
import { localKernelNames } from '../../host/kernel-names.ts'
import { isNetlinkError } from '../netlink/netlink-error.ts'
import { LocalKernel, type LocalKernelComponents } from './local-kernel.ts'
import type { AddressPool } from './local-network.ts'
import { PublishedPorts, type PublishedPortsComponents } from './published-ports.ts'
import { hostVethName } from './endpoints.ts'
import { NetworkFiles } from './network-files.ts'

export interface DriverComponents
  extends
    Omit<PublishedPortsComponents, 'native'>,
    Pick<LocalKernelComponents, 'enableForwarding' | 'onRulesLoaded' | 'firewall'> {
  readonly native: NativeLoad
}

export interface LocalNetworksOptions {
  readonly dataDirectory: string
  /** Replaces the default pools of each IP version that it has a pool for. */
  readonly addressPools?: readonly AddressPool[] | undefined
  /** Path of the host's network namespace. Defaults to this process's namespace. */
  readonly netns?: string | undefined
  /** Directory for namespace files. Defaults to `/run/netns`. */
  readonly directory?: string | undefined
}

/** The components that program the kernel. */
export interface Drivers {
  readonly kernel: LocalKernel
  readonly ports: PublishedPorts
}

/** Returns the drivers, or the reason why this node cannot create networks. */
export async function openDrivers(
  components: DriverComponents,
  options: LocalNetworksOptions,
): Promise<Drivers | string> {
  const { native: load, ...shared } = components
  if (load.type === 'absent') return load.reason
  const { native } = load
  const names = localKernelNames(options.dataDirectory)
  try {
    const portOptions = { table: names.balancerTable, netns: options.netns }
    const ports = new PublishedPorts({ ...shared, native }, portOptions)
    const onRulesLoaded = async (): Promise<void> => {
      await shared.onRulesLoaded?.()
      await ports.ensureTimeouts()
    }
    const kernel = await LocalKernel.open(
      { ...shared, native, onRulesLoaded },
      { ...options, names },
    )
    return { kernel, ports }
  } catch (error) {
    if (!isNetlinkError(error)) throw error
    return errorText(error)
  }
}

export function listProblems(
  drivers: Drivers | string,
  resolvers: { readonly problems: readonly string[] },
): readonly string[] {
  if (typeof drivers === 'string') return []
  return [...drivers.kernel.problems, ...drivers.ports.problems, ...resolvers.problems]
}

/** Returns whether another program had changed the kernel's state. */
export async function repairDrivers(
  { kernel, ports }: Drivers,
  containers: Parameters<LocalKernel['repair']>[0],
): Promise<boolean> {
  const wasRepaired = await kernel.repair(containers)
  await ports.retry()
  return wasRepaired
}

/** Removes the kernel state that a daemon left behind. Its containers must have stopped. */
export async function purgeKernelState(
  components: DriverComponents,
  options: LocalNetworksOptions,
): Promise<void> {
  const drivers = await openDrivers(components, options)
  if (typeof drivers === 'string') return
  const { links } = drivers.kernel
  const files = new NetworkFiles(options.dataDirectory, components.log)
  for (const { id, endpoints } of await files.containers()) {
    for (const endpoint of endpoints) await links.remove(hostVethName(id, endpoint))
    await links.removeNamespace(id)
  }
  await drivers.kernel.removeAll(await files.networks())
  await drivers.kernel.close()
}
