/**
 * The node's container network where the kernel's data plane is not used (`src/network/plane/`, by
 * way of {@link TaskNetworks}): one bridge that carries the gateway address, a veth pair and a
 * network namespace per task, and an nftables table that lets containers reach the outside under
 * the node's address.
 *
 * Names and MACs are those of the data plane (`host/kernel-names.ts`). Detaching deletes the veth
 * first: it vanishes at once, while the kernel destroys a namespace at leisure.
 */
import { existsSync } from 'node:fs'
import { readFile, writeFile } from 'node:fs/promises'
import { SwarmError, isSwarmError } from '../base/errors.ts'
import { subnetOf } from '../base/ipv4.ts'
import {
  NAMESPACE_DIRECTORY,
  kernelNames,
  taskMac,
  namespaceName,
  probeBridgeName,
  vethName,
} from '../host/kernel-names.ts'
import type { Logger } from '../base/log.ts'
import { runCommand, runTool } from '../host/run-command.ts'
import { runNft } from '../host/run-nft.ts'
import { cannotEncrypt } from './cannot-encrypt.ts'
import type { TaskNetworking, TaskNetworks } from './executor.ts'

/** Name of a node's bridge. */
export function bridgeName(nodeId: string): string {
  return kernelNames(nodeId).bridge
}

/** Where the namespace of a task can be opened. */
export function networkNamespacePath(taskId: string): string {
  return `${NAMESPACE_DIRECTORY}/${namespaceName(taskId)}`
}

/** What the node's network needs. */
interface BridgeTaskNetworksOptions {
  /** Asked when needed: this node has another id in each swarm, and none outside. */
  readonly nodeId: () => string
  /** The cluster's pools: traffic to them keeps its source address. */
  readonly addressPools: () => readonly string[]
  /** Makes the host forward packets; default: writes the setting, which then stays. */
  readonly enableForwarding?: () => Promise<void>
}

/** Makes and removes bridge, firewall table and tasks' namespaces. */
export class BridgeTaskNetworks implements TaskNetworks {
  readonly #log: Logger
  readonly #options: BridgeTaskNetworksOptions
  /** The bridge as it was made, `address/prefix`; the promise is shared by concurrent starts. */
  #bridge:
    | { readonly name: string; readonly gatewayCidr: string; readonly made: Promise<void> }
    | undefined

  constructor(components: { readonly log: Logger }, options: BridgeTaskNetworksOptions) {
    this.#log = components.log
    this.#options = options
  }

  /** Connects a task. Returns the path of its namespace. @throws RUNTIME_FAILED */
  async attach(taskId: string, networking: TaskNetworking): Promise<string> {
    if (networking.isEncrypted === true) throw cannotEncrypt(taskId)
    const prefix = networking.cidr.split('/')[1] ?? '32'
    await this.#ensureBridge(networking.bridge, `${networking.gateway}/${prefix}`)
    const namespace = namespaceName(taskId)
    const veth = vethName(taskId)
    const peer = `peer name eth0 address ${taskMac(networking.cidr)} netns ${namespace}`
    await ip([
      `netns add ${namespace}`,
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

  /** Disconnects a task. Does nothing when it is not connected. */
  async detach(taskId: string): Promise<void> {
    if (!(await isThere(taskId))) return
    await undo(detachLines(taskId), `network of task ${taskId}`)
  }

  /**
   * Makes a bridge, a namespace and a veth pair under the names of `id`, and removes them: whether
   * this host can network containers at all. What is there of these names goes first.
   * @throws UNAVAILABLE (no `ip`), RUNTIME_FAILED with its words
   */
  async probe(id: string): Promise<void> {
    const bridge = probeBridgeName(id)
    const peer = `peer name eth0 netns ${namespaceName(id)}`
    const clear = (): Promise<void> =>
      undo([`link delete ${bridge}`, ...detachLines(id)], `network probe ${id}`)
    await clear()
    try {
      await ip([
        `link add ${bridge} type bridge`,
        `netns add ${namespaceName(id)}`,
        `link add ${vethName(id)} master ${bridge} type veth ${peer}`,
      ])
    } finally {
      await clear()
    }
  }

  /** Removes bridge and table. */
  async dispose(): Promise<void> {
    const bridge = this.#bridge?.name ?? bridgeName(this.#options.nodeId())
    const { table } = kernelNames(bridge)
    this.#bridge = undefined
    await runCommand(['ip', 'link', 'delete', bridge])
    const script = `add table ip ${table}\ndelete table ip ${table}\n`
    await runNft(script).catch((error: unknown) => {
      // Without nft there is no table either.
      if (isSwarmError(error, 'UNAVAILABLE')) return
      this.#log.warn({ err: error, table }, 'cannot remove an nftables table')
    })
  }

  async #ensureBridge(bridge: string, gatewayCidr: string): Promise<void> {
    if (this.#bridge?.gatewayCidr !== gatewayCidr || this.#bridge.name !== bridge) {
      const made = this.#makeBridge(bridge, gatewayCidr)
      const entry = { name: bridge, gatewayCidr, made }
      this.#bridge = entry
      // A failed attempt is not remembered: the cause may be gone at the next task.
      made.catch(() => {
        if (this.#bridge === entry) this.#bridge = undefined
      })
    }
    await this.#bridge.made
  }

  async #makeBridge(bridge: string, gatewayCidr: string): Promise<void> {
    try {
      const { code } = await runCommand(['ip', 'link', 'show', 'dev', bridge])
      const create = code === 0 ? [] : [`link add ${bridge} type bridge`]
      const address = `address replace ${gatewayCidr} dev ${bridge}`
      await ip([...create, address, `link set ${bridge} up`])
      await (this.#options.enableForwarding ?? enableForwarding)()
    } catch (cause) {
      throw new SwarmError('RUNTIME_FAILED', `bridge ${bridge}: cannot make it`, { cause })
    }
    await this.#makeTable(bridge, gatewayCidr)
  }

  /** Containers work without it, but reach nothing outside: worth a warning, not a failed task. */
  async #makeTable(bridge: string, gatewayCidr: string): Promise<void> {
    const { table } = kernelNames(bridge)
    const inside = [...new Set([subnetOf(gatewayCidr), ...this.#options.addressPools()])]
    const conditions = inside.map((pool) => `ip daddr != ${pool}`).join(' ')
    const rule = `ip saddr ${subnetOf(gatewayCidr)} oifname != "${bridge}" ${conditions} masquerade`
    const script = `add table ip ${table}
delete table ip ${table}
table ip ${table} {
  chain postrouting {
    type nat hook postrouting priority srcnat; policy accept;
    ${rule}
  }
}
`
    try {
      await runNft(script)
    } catch (error) {
      this.#log.warn({ err: error, bridge }, 'containers cannot reach outside addresses')
    }
  }
}

async function ip(lines: readonly string[], namespace?: string): Promise<void> {
  const where = namespace === undefined ? [] : ['-n', namespace]
  await runTool(['ip', ...where, '-batch', '-'], { input: `${lines.join('\n')}\n` })
}

/** Runs deletions; ignores what does not exist. */
async function undo(lines: readonly string[], subject: string): Promise<void> {
  const result = await runCommand(['ip', '-force', '-batch', '-'], { input: lines.join('\n') })
  const faults = result.stderr
    .split('\n')
    .filter((line) => line !== '' && !/Cannot find device|No such file|^Command failed/.test(line))
  if (faults.length === 0) return
  throw new SwarmError('RUNTIME_FAILED', `${subject}: ${faults.join('; ')}`)
}

/** Whether anything of a task's network exists: a look costs far less than a program. */
async function isThere(taskId: string): Promise<boolean> {
  if (existsSync(networkNamespacePath(taskId))) return true
  return (await readFile('/proc/net/dev', 'utf8')).includes(`${vethName(taskId)}:`)
}

/** The veth first: it vanishes at once. */
function detachLines(taskId: string): string[] {
  return [`link delete ${vethName(taskId)}`, `netns delete ${namespaceName(taskId)}`]
}

async function enableForwarding(): Promise<void> {
  const file = '/proc/sys/net/ipv4/ip_forward'
  if ((await readFile(file, 'utf8')).trim() !== '1') await writeFile(file, '1')
}
