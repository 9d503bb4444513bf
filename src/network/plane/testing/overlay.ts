/**
 * A test cluster built from network namespaces on this machine. The nodes and a client share one
 * switch. Each container is a namespace with a small web server that reports its own name and the
 * client's address. The store is real, and each node's data plane is set up by the code under test.
 */
import { execFile, execFileSync, spawn, type ChildProcess } from 'node:child_process'
import {
  chmodSync,
  existsSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  rmSync,
  writeFileSync,
} from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { PassThrough } from 'node:stream'
import { promisify } from 'node:util'
import { systemClock } from '../../../base/clock.ts'
import { silentLogger } from '../../../base/log.ts'
import { Store } from '../../../store/store.ts'
import type { Network } from '../../../store/tables/networks.ts'
import type { AllocatedPort, Service } from '../../../store/tables/services.ts'
import type { Task } from '../../../store/tables/tasks.ts'
import {
  clusterDraft,
  nodeDraft,
  serviceDraft,
  serviceSpec,
  taskDraft,
  writeTo,
} from '../../../store/testing/fixtures.ts'
import type { Action, Draft } from '../../../store/transactions/transaction.ts'
import { SYSTEM_PATH } from '../../../base/testing/system-path.ts'
import type { Sandbox } from '../../netlink/testing/sandbox.ts'
import { toIpv6Address } from '../../../store/ipv6.ts'
import { kernelNames } from '../../../host/kernel-names.ts'
import { PacketCarrier } from '../../carrier/packet-carrier.ts'
import type { RemoteConnection } from '../../interfaces.ts'
import { DataPlane, type DataPlaneReport } from '../plane.ts'
import { TaskLinks } from '../task-links.ts'
import { buildDesiredDataPlane } from '../../testing/full-derivation.ts'
import type { DesiredDataPlane } from '../desired-plane.ts'

/** Timeout after which an unanswered packet counts as lost. */
const RESPONSE_TIMEOUT_SECONDS = 3
export const CLIENT_ADDRESS = '192.168.50.100'
export const CLIENT_ADDRESS_6 = 'fd50::100'

/** A node's namespace and the objects under test in it. */
export interface OverlayNode {
  readonly id: string
  readonly netns: string
  readonly address: string
  readonly subnet: string
  plane: DataPlane
  readonly links: TaskLinks
}

export interface OverlayTask {
  readonly id: string
  readonly node: OverlayNode
  readonly netns: string
  readonly address: string
}

/** The cluster for one test. */
export class Overlay implements AsyncDisposable {
  readonly store = new Store()
  readonly nodes: OverlayNode[] = []
  readonly carriers = new Map<string, PacketCarrier>()
  readonly #sandbox: Sandbox
  readonly #directory = mkdtempSync(join(tmpdir(), 'skein-plane-'))
  readonly #processes: ChildProcess[] = []
  readonly #tasks: OverlayTask[] = []
  readonly #hasIpv6: boolean
  client = ''

  private constructor(sandbox: Sandbox, hasIpv6: boolean) {
    this.#sandbox = sandbox
    this.#hasIpv6 = hasIpv6
  }

  /**
   * Creates the switch, the client and the nodes, without configuring the data planes. With
   * `hasIpv6`, the client and the nodes also get the addresses `fd50::N`.
   */
  static async create(
    sandbox: Sandbox,
    nodeCount = 3,
    { hasIpv6 = false }: { readonly hasIpv6?: boolean } = {},
  ): Promise<Overlay> {
    const overlay = new Overlay(sandbox, hasIpv6)
    sandbox.run('ip link add switch type bridge; ip link set switch up')
    sandbox.run('echo 0 >/proc/sys/net/bridge/bridge-nf-call-iptables || true')
    overlay.client = await overlay.#connectToSwitch(`${CLIENT_ADDRESS}/24`)
    overlay.write({ type: 'create', table: 'cluster', object: clusterDraft() })
    for (let index = 1; index <= nodeCount; index += 1) await overlay.#addNode(index)
    return overlay
  }

  /** Writes to the store, which all nodes share. */
  write(...actions: Action[]): void {
    writeTo(this.store, ...actions)
  }

  network(id: string, subnet: string, spec: Partial<Network['spec']> = {}): void {
    const object = { id, spec: { Name: id, ...spec }, subnet }
    this.write({ type: 'create', table: 'networks', object })
  }

  service(
    id: string,
    addresses: Readonly<Record<string, string>>,
    ports: readonly AllocatedPort[] = [],
  ): void {
    const virtualAddresses = Object.entries(addresses).map(([networkId, address]) => {
      return { networkId, address }
    })
    const object: Draft<Service> = {
      ...serviceDraft(id, serviceSpec(id)),
      endpoint: { ports, allocatedFor: 0, virtualAddresses },
    }
    this.write({ type: 'create', table: 'services', object })
  }

  /**
   * Writes a task to the store and connects it. The node's data plane must already be configured.
   */
  async task(
    id: string,
    node: OverlayNode,
    networkIds: readonly string[],
    fields: Partial<Draft<Task>> = {},
  ): Promise<OverlayTask> {
    const hostPart = this.#tasks.filter((task) => task.node === node).length + 2
    const address = node.subnet.replace('0/24', String(hostPart))
    const networks = networkIds.map((networkId) => ({ networkId, aliases: [] }))
    const object = taskDraft(id, { nodeId: node.id, address, networks, ...fields })
    this.write({ type: 'create', table: 'tasks', object })
    const desired = this.desired(node)
    const prefix = desired.ipv6Prefix
    const netns = await node.links.attach(id, {
      cidr: `${address}/24`,
      gateway: desired.gateway,
      bridge: kernelNames(node.id).bridge,
      mtu: node.plane.mtu,
      isGuarded: true,
      ...(prefix === undefined
        ? {}
        : {
            ipv6: {
              address: toIpv6Address(prefix, address),
              gateway: toIpv6Address(prefix, desired.gateway),
            },
          }),
    })
    const task = { id, node, netns, address }
    this.#tasks.push(task)
    return task
  }

  /** Removes a task from the store and disconnects it. */
  async removeTask(task: OverlayTask): Promise<void> {
    await task.node.links.detach(task.id)
    this.#tasks.splice(this.#tasks.indexOf(task), 1)
    const { meta } = this.store.get('tasks', task.id) ?? {}
    if (meta === undefined) throw new Error(`no task ${task.id}`)
    this.write({ type: 'remove', table: 'tasks', id: task.id, version: meta.version })
  }

  desired(node: OverlayNode): DesiredDataPlane {
    const desired = buildDesiredDataPlane({ store: this.store, nodeId: node.id })
    if (desired === undefined) throw new Error(`no plane for ${node.id}`)
    return desired
  }

  /** Configures every node's data plane from the current contents of the store. */
  async apply(): Promise<DataPlaneReport[]> {
    const reports: DataPlaneReport[] = []
    for (const node of this.nodes) reports.push(await node.plane.apply(this.desired(node)))
    return reports
  }

  /** Starts a web server that replies with its name and the client's address. */
  async serve(netns: string, name: string, port = 80): Promise<void> {
    const directory = join(this.#directory, `${name}-${port}`)
    mkdirSync(join(directory, 'cgi-bin'), { recursive: true })
    const script = join(directory, 'cgi-bin', 'who')
    writeFileSync(script, `#!/bin/sh\necho\necho "${name} $REMOTE_ADDR"\n`)
    chmodSync(script, 0o755)
    this.serveFiles(netns, directory, port)
    await Promise.resolve()
  }

  /** Starts a web server for a directory and waits until it is listening. */
  serveFiles(netns: string, directory: string, port: number): void {
    this.start(netns, ['busybox', 'httpd', '-f', '-p', String(port), '-h', directory])
    this.run(
      netns,
      `for i in $(seq 600); do ${isListeningCommand(port)} && exit 0; sleep 0.05; done; exit 1`,
    )
  }

  /** Starts a process that is killed when the test ends. */
  start(netns: string, argv: readonly string[]): ChildProcess {
    const child = spawn('nsenter', [`--net=${netns}`, ...argv], {
      stdio: 'ignore',
      env: { PATH: SYSTEM_PATH },
      detached: true,
    })
    this.#processes.push(child)
    return child
  }

  /** Runs a command in a namespace and returns its output. */
  run(netns: string, command: string): string {
    return execFileSync('nsenter', [`--net=${netns}`, 'sh', '-c', command], {
      encoding: 'utf8',
      env: { PATH: SYSTEM_PATH },
      stdio: ['ignore', 'pipe', 'pipe'],
    })
  }

  /** Like `run`, but does not block this process, which has to carry the encrypted packets. */
  async runAsync(netns: string, command: string): Promise<string> {
    const args = [`--net=${netns}`, 'sh', '-c', command]
    return (await execute('nsenter', args, { env: { PATH: SYSTEM_PATH } })).stdout
  }

  /**
   * Sends an HTTP request. Returns `name address` from the server, `refused`, or `lost` on a
   * timeout.
   */
  request(netns: string, host: string, port = 80): string {
    return parseResponse(this.run(netns, requestCommand(host, port)))
  }

  /** Like `request`, but does not block this process. */
  async requestAsync(netns: string, host: string, port = 80): Promise<string> {
    return parseResponse(await this.runAsync(netns, requestCommand(host, port)))
  }

  async [Symbol.asyncDispose](): Promise<void> {
    for (const { pid } of this.#processes) if (pid !== undefined) process.kill(-pid, 'SIGKILL')
    for (const task of this.#tasks) await task.node.links.detach(task.id)
    for (const node of this.nodes) {
      await node.plane[Symbol.asyncDispose]()
      await node.links[Symbol.asyncDispose]()
    }
    // Only a failed test leaves namespaces behind.
    const namespaces = join(this.#directory, 'netns')
    for (const name of existsSync(namespaces) ? readdirSync(namespaces) : []) {
      await this.#sandbox.native.removeNetns(join(namespaces, name))
    }
    rmSync(this.#directory, { recursive: true })
  }

  async #addNode(index: number): Promise<void> {
    const id = `node000${index}`
    const address = `192.168.50.${index}`
    const subnet = `10.32.${index}.0/24`
    const netns = await this.#connectToSwitch(`${address}/24`)
    const draft = nodeDraft(id, { subnet, advertiseHost: address })
    const addresses = [address, ...(this.#hasIpv6 ? [`fd50::${index}`] : [])]
    const object = { ...draft, description: { ...draft.description, addresses } }
    this.write({ type: 'create', table: 'nodes', object })
    const { native } = this.#sandbox
    const carrier = this.#createCarrier(id, netns)
    const plane = await DataPlane.open(native, { nodeId: id, netns, carrier })
    const links = await TaskLinks.open(native, { netns, directory: join(this.#directory, 'netns') })
    this.nodes.push({ id, netns, address, subnet, plane, links })
  }

  /** Creates a packet carrier that uses in-process pipes instead of the mesh. */
  #createCarrier(id: string, netns: string): PacketCarrier {
    const openStream = (to: string): Promise<RemoteConnection> => {
      const pipe = new PassThrough()
      const accepted = this.carriers.get(to)?.accept(id, { source: pipe })
      accepted?.catch((error: Error) => pipe.destroy(error))
      return Promise.resolve({
        source: pipe,
        write: (chunk) => new Promise((resolve) => pipe.write(chunk, () => resolve())),
        end: () => Promise.resolve(),
        abort: () => pipe.end(),
      })
    }
    const components = { native: this.#sandbox.native, clock: systemClock, log: silentLogger }
    const carrier = new PacketCarrier({ ...components, openStream }, netns)
    this.carriers.set(id, carrier)
    return carrier
  }

  /** Creates a namespace that is connected to the switch by a veth pair. */
  async #connectToSwitch(prefix: string): Promise<string> {
    const netns = await this.#sandbox.addNetns()
    const port = `p${prefix.split('/')[0]?.split('.').at(-1) ?? ''}`
    const peer = `peer name eth0 netns ${netns}`
    this.#sandbox.run(`ip link add ${port} up master switch type veth ${peer}`)
    const disableIpv6 = this.#hasIpv6 ? 0 : 1
    this.run(
      netns,
      `echo ${disableIpv6} >/proc/sys/net/ipv6/conf/eth0/disable_ipv6; ip link set lo up`,
    )
    this.run(netns, `ip addr add ${prefix} dev eth0; ip link set eth0 up`)
    if (!this.#hasIpv6) return netns
    const host = prefix.split('/')[0]?.split('.').at(-1) ?? ''
    this.run(netns, `ip addr add fd50::${host}/64 dev eth0 nodad`)
    return netns
  }
}

const execute = promisify(execFile)

function requestCommand(host: string, port: number): string {
  const hostPart = host.includes(':') ? `[${host}]` : host
  const url = `http://${hostPart}:${port}/cgi-bin/who`
  return `timeout ${RESPONSE_TIMEOUT_SECONDS} busybox wget -qO- ${url} 2>&1; echo " status $?"`
}

function parseResponse(text: string): string {
  if (/status 0/.test(text)) {
    return (text.split('\n')[0] ?? '').replace(/\[(?:::ffff:)?([^\]]*)\]/, '$1')
  }
  return /status (?:124|143)/.test(text) ? 'lost' : `refused`
}

function isListeningCommand(port: number): string {
  return `grep -q ":${port.toString(16).toUpperCase().padStart(4, '0')} " /proc/net/tcp /proc/net/tcp6`
}
