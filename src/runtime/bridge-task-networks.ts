/**
 * The container network of a node that does not use the kernel data plane (`src/network/plane/`,
 * which also implements {@link TaskNetworks}). It consists of a bridge that holds the gateway
 * address, a veth pair and a network namespace per task, and an nftables table that masquerades
 * outbound traffic.
 *
 * Device names and MAC addresses match those of the data plane (`host/kernel-names.ts`). Detaching
 * deletes the veth first, because that is immediate, whereas the kernel destroys a namespace
 * asynchronously.
 */
import { existsSync } from 'node:fs'
import { readFile, writeFile } from 'node:fs/promises'
import { SwarmError, errorText, isSwarmError } from '../base/errors.ts'
import { subnetOf } from '../base/ipv4.ts'
import {
  NAMESPACE_DIRECTORY,
  kernelNames,
  taskMac,
  namespaceName,
  nftName,
  bridgeMac,
  probeBridgeName,
  vethName,
  type NamespaceMaker,
} from '../host/kernel-names.ts'
import { hasDevice } from '../host/network-devices.ts'
import type { Logger } from '../base/log.ts'
import { runCommand, runToExit, runTool } from '../host/run-command.ts'
import { readNft, runNft } from '../host/run-nft.ts'
import { failureOf, type LimitationReporter } from '../store/tables/node-limitations.ts'
import { cannotEncryptError, noBridgesError } from './network-errors.ts'
import type { TaskNetworking, TaskNetworks } from './executor.ts'

export function bridgeName(nodeId: string): string {
  return kernelNames(nodeId).bridge
}

/** Returns the path at which a task's network namespace can be opened. */
export function networkNamespacePath(taskId: string): string {
  return `${NAMESPACE_DIRECTORY}/${namespaceName(taskId)}`
}

interface BridgeTaskNetworksOptions {
  /**
   * Returns the node's ID. This is a function because the node has a different ID in each swarm and
   * none outside a swarm.
   */
  readonly nodeId: () => string
  /** The cluster's address pools. Traffic to them is not masqueraded. */
  readonly addressPools: () => readonly string[]
  /** Enables IP forwarding on the host. The default sets the sysctl and never resets it. */
  readonly enableForwarding?: () => Promise<void>
}

interface Bridge {
  readonly name: string
  /** The bridge's `address/prefix`. */
  readonly gatewayCidr: string
}

/** Creates and removes the bridge, the firewall table and the tasks' network namespaces. */
export class BridgeTaskNetworks implements TaskNetworks {
  readonly #log: Logger
  readonly #limitations: LimitationReporter | undefined
  readonly #options: BridgeTaskNetworksOptions
  /**
   * The current bridge. Tasks that start concurrently wait for the same `ready` promise, which an
   * adopted bridge lacks.
   */
  #bridge: (Bridge & { readonly ready?: Promise<void> }) | undefined

  constructor(
    components: { readonly log: Logger; readonly limitations?: LimitationReporter | undefined },
    options: BridgeTaskNetworksOptions,
  ) {
    this.#limitations = components.limitations
    this.#log = components.log
    this.#options = options
  }

  /** Undefined until a task has been connected, or the bridge has been adopted. */
  get bridge(): Bridge | undefined {
    return this.#bridge
  }

  /** Takes over a bridge that an earlier daemon left, and returns whether there is one. */
  async adopt(bridge: Bridge): Promise<boolean> {
    if (!(await hasDevice(bridge.name))) return false
    this.#bridge ??= bridge
    return true
  }

  /**
   * Connects a task and returns the path of its network namespace.
   * @throws RUNTIME_FAILED
   */
  async attach(
    taskId: string,
    networking: TaskNetworking,
    create?: NamespaceMaker,
  ): Promise<string> {
    if (networking.isEncrypted === true) throw cannotEncryptError(taskId)
    if (networking.bridges !== undefined) throw noBridgesError(taskId)
    const prefix = networking.cidr.split('/')[1] ?? '32'
    await this.#ensureBridge(networking.bridge, `${networking.gateway}/${prefix}`)
    const namespace = namespaceName(taskId)
    const veth = vethName(taskId)
    const peer = `peer name eth0 address ${taskMac(networking.cidr)} netns ${namespace}`
    await create?.(networkNamespacePath(taskId))
    await ip([
      ...(create === undefined ? [`netns add ${namespace}`] : []),
      `link add ${veth} up master ${networking.bridge} type veth ${peer}`,
    ])
    await ip(
      [
        'link set lo up',
        `address add ${networking.cidr} dev eth0`,
        'link set eth0 up',
        `route add default via ${networking.gateway}`,
      ],
      namespace,
    )
    return networkNamespacePath(taskId)
  }

  /** Disconnects a task. Does nothing if it is not connected. */
  async detach(taskId: string): Promise<void> {
    if (!(await hasTaskNetwork(taskId))) return
    await runDeletions(detachCommands(taskId), `network of task ${taskId}`)
  }

  /**
   * Tests whether this host supports container networking by creating and removing a bridge, a
   * namespace and a veth pair named after `id`. Leftovers with those names are removed first.
   * @throws UNAVAILABLE if `ip` is not installed, RUNTIME_FAILED with its error message
   */
  async probe(id: string): Promise<void> {
    const bridge = probeBridgeName(id)
    const peer = `peer name eth0 netns ${namespaceName(id)}`
    const cleanUp = (): Promise<void> =>
      runDeletions([`link delete ${bridge}`, ...detachCommands(id)], `network probe ${id}`)
    await cleanUp()
    try {
      await ip([
        `link add ${bridge} type bridge`,
        `netns add ${namespaceName(id)}`,
        `link add ${vethName(id)} master ${bridge} type veth ${peer}`,
      ])
    } finally {
      await cleanUp()
    }
  }

  /**
   * Creates the firewall table again if another program has deleted it, and returns whether it was
   * missing. @throws UNAVAILABLE, RUNTIME_FAILED
   */
  async restoreTable(): Promise<boolean> {
    const bridge = this.#bridge
    if (bridge === undefined) return false
    const tables = (await readNft(['list', 'tables', 'ip'])).split('\n')
    const exists = tables.includes(`table ip ${kernelNames(bridge.name).table}`)
    if (exists || this.#bridge !== bridge) return false
    await runNft(masqueradeScript(bridge.name, bridge.gatewayCidr, this.#options.addressPools()))
    this.#reportNat([])
    return true
  }

  /** Removes the bridge and the firewall table. */
  async dispose(): Promise<void> {
    const bridge = this.#bridge?.name ?? bridgeName(this.#options.nodeId())
    const { table } = kernelNames(bridge)
    this.#bridge = undefined
    await runCommand(['ip', 'link', 'delete', bridge])
    const script = `add table ip ${table}\ndelete table ip ${table}\n`
    await runNft(script).catch((error: unknown) => {
      // If nft is not installed, the table was never created.
      if (isSwarmError(error, 'UNAVAILABLE')) return
      this.#log.warn({ err: error, table }, 'cannot remove an nftables table')
    })
  }

  async #ensureBridge(bridge: string, gatewayCidr: string): Promise<void> {
    const isCurrent = this.#bridge?.gatewayCidr === gatewayCidr && this.#bridge.name === bridge
    if (!isCurrent || this.#bridge?.ready === undefined) {
      const ready = this.#createBridge(bridge, gatewayCidr)
      const entry = { name: bridge, gatewayCidr, ready }
      this.#bridge = entry
      // Do not cache a failure: its cause may be gone when the next task starts.
      ready.catch(() => {
        if (this.#bridge === entry) this.#bridge = undefined
      })
    }
    await this.#bridge.ready
  }

  async #createBridge(bridge: string, gatewayCidr: string): Promise<void> {
    try {
      const { code } = await runCommand(['ip', 'link', 'show', 'dev', bridge])
      const create =
        code === 0
          ? []
          : [`link add ${bridge} address ${bridgeMac(this.#options.nodeId())} type bridge`]
      const address = `address replace ${gatewayCidr} dev ${bridge}`
      await ip([...create, address, `link set ${bridge} up`])
      await (this.#options.enableForwarding ?? enableForwarding)()
    } catch (cause) {
      throw new SwarmError('RUNTIME_FAILED', `cannot create bridge ${bridge}`, { cause })
    }
    await this.#createTable(bridge, gatewayCidr)
  }

  /**
   * Creates the nftables table that masquerades outbound traffic. Without it, containers still work
   * but cannot reach outside addresses, so a failure is reported and does not fail the task.
   */
  async #createTable(bridge: string, gatewayCidr: string): Promise<void> {
    try {
      await runNft(masqueradeScript(bridge, gatewayCidr, this.#options.addressPools()))
      this.#reportNat([])
    } catch (error) {
      this.#log.warn({ err: error, bridge }, 'containers cannot reach outside addresses')
      this.#reportNat([errorText(error)])
    }
  }

  #reportNat(causes: readonly string[]): void {
    const effect = 'containers cannot reach outside addresses'
    const advice = 'run skein doctor on the node, correct the cause, and restart the daemon'
    this.#limitations?.set('nat', failureOf(causes, { effect, advice, affects: ['tasks'] }))
  }
}

/** Returns the script that replaces the table. Traffic to `pools` is not masqueraded. */
export function masqueradeScript(
  bridge: string,
  gatewayCidr: string,
  pools: readonly string[],
): string {
  const { table } = kernelNames(bridge)
  const internalRanges = [...new Set([subnetOf(gatewayCidr), ...pools])]
  const conditions = internalRanges.map((pool) => `ip daddr != ${pool}`).join(' ')
  const rule = `ip saddr ${subnetOf(gatewayCidr)} oifname != "${bridge}" ${conditions} masquerade`
  return `add table ip ${table}
delete table ip ${table}
table ip ${table} {
  chain ${nftName('leave')} {
    type nat hook postrouting priority srcnat; policy accept;
    ${rule}
  }
}
`
}

async function ip(lines: readonly string[], namespace?: string): Promise<void> {
  const namespaceArgs = namespace === undefined ? [] : ['-n', namespace]
  await runTool(['ip', ...namespaceArgs, '-batch', '-'], { input: `${lines.join('\n')}\n` })
}

/** Runs delete commands, ignoring errors about objects that do not exist. */
async function runDeletions(lines: readonly string[], subject: string): Promise<void> {
  const result = await runToExit(['ip', '-force', '-batch', '-'], { input: lines.join('\n') })
  const errors = result.stderr
    .split('\n')
    .filter((line) => line !== '' && !/Cannot find device|No such file|^Command failed/.test(line))
  if (errors.length === 0) return
  throw new SwarmError('RUNTIME_FAILED', `${subject}: ${errors.join('; ')}`)
}

/** Whether the task's namespace or veth exists. Checking is far cheaper than running `ip`. */
async function hasTaskNetwork(taskId: string): Promise<boolean> {
  return existsSync(networkNamespacePath(taskId)) || (await hasDevice(vethName(taskId)))
}

/**
 * Returns the `ip` commands that disconnect a task. The veth is deleted first, because that takes
 * effect immediately.
 */
function detachCommands(taskId: string): string[] {
  return [`link delete ${vethName(taskId)}`, `netns delete ${namespaceName(taskId)}`]
}

async function enableForwarding(): Promise<void> {
  const file = '/proc/sys/net/ipv4/ip_forward'
  if ((await readFile(file, 'utf8')).trim() !== '1') await writeFile(file, '1')
}
