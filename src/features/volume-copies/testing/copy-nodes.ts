/** Nodes in one process that copy real volumes to each other, with a manager named `manager`. */
import { mkdirSync, mkdtempSync, rmSync, symlinkSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import type { CopyRequest, CopyResult } from '../interfaces.ts'
import { systemClock } from '../../../base/clock.ts'
import { silentLogger } from '../../../base/log.ts'
import { systemRandom } from '../../../base/random.ts'
import { CleanUps } from '../../../host/clean-ups.ts'
import { Reclaimer } from '../../../host/reclaimer.ts'
import { PeerNetwork } from '../../../image/testing/peer-network.ts'
import type { TaskPlan } from '../../../runtime/executor.ts'
import { MeshCopier } from '../mesh-copier.ts'
import type { PackRequest, Step } from '../messages.ts'
import { NodeCopies } from '../node-copies.ts'
import { createOptionsCipher } from '../../../volumes/option-encryption.ts'
import { VolumeStore } from '../../../volumes/volume-store.ts'
import { memoryMeshes } from '../../../mesh/testing/memory-meshes.ts'
import { COPY_METHOD, PACK_METHOD } from '../methods.ts'

const SYSTEM = { clock: systemClock, log: silentLogger, random: systemRandom }

interface TestNode {
  readonly volumes: VolumeStore
  readonly copies: NodeCopies
  readonly diskSpace: Reclaimer
}

export class CopyNodes implements AsyncDisposable {
  readonly network = new PeerNetwork()
  readonly meshOf = memoryMeshes((nodeId) => nodeId === 'manager')
  readonly directory = mkdtempSync(join(tmpdir(), 'skein-copies-'))
  readonly copier = new MeshCopier({
    ...SYSTEM,
    hostnameOf: (nodeId) => nodeId,
    logIndex: () => 0,
    hasIdentities: () => this.hasIdentities,
    send: async (nodeId, request) => {
      if (request.type === 'start') await this.beforeStep(request.step, request.id)
      return await this.meshOf('manager').request(nodeId, COPY_METHOD, request)
    },
  })
  /** Whether the nodes' swarm has the `volumeIdentities` feature. */
  hasIdentities = false
  beforeStep: (step: Step, id: string) => unknown = () => undefined
  beforePack: (request: PackRequest) => unknown = () => undefined
  /** The number of times that a source has paused its containers. */
  pauses = 0
  /** How long each pause seems to take. With 0, no container is running. */
  pauseMs = 0
  /** Runs the final pass, during which the containers would be paused. */
  aroundPause = (work: () => Promise<void>): Promise<void> => work()
  #pausedMs = 0
  readonly #nodes = new Map<string, TestNode>()
  readonly #cleanUps = new AsyncDisposableStack()

  /** Starts the nodes `a` and `b`, optionally with data directories on other disks. */
  static async start(directories: Partial<Record<'a' | 'b', string>> = {}): Promise<CopyNodes> {
    const nodes = new CopyNodes()
    for (const [name, path] of Object.entries(directories))
      symlinkSync(path, join(nodes.directory, name))
    await Promise.all([nodes.restart('a'), nodes.restart('b')])
    return nodes
  }

  node(name: string): TestNode {
    const node = this.#nodes.get(name)
    if (node === undefined) throw new Error(`there is no node ${name}`)
    return node
  }

  async restart(name: string): Promise<void> {
    await this.#nodes.get(name)?.copies[Symbol.asyncDispose]()
    const directory = join(this.directory, name)
    const seal = createOptionsCipher(SYSTEM, directory)
    const cleanUps = new CleanUps({ ...SYSTEM, report: () => undefined }, directory)
    const volumes = await VolumeStore.open({ ...SYSTEM, seal, cleanUps }, directory)
    this.#cleanUps.use(cleanUps)
    const isEnabled = (): boolean => this.hasIdentities
    volumes.identities.swarm = {
      nodeId: name,
      get hasIdentities() {
        return isEnabled()
      },
      formerUse: () => undefined,
    }
    const mesh = this.meshOf(name)
    const diskSpace = new Reclaimer(SYSTEM, directory)
    const copies = await NodeCopies.open({
      ...SYSTEM,
      clock: { ...systemClock, monotonicMs: () => systemClock.monotonicMs() + this.#pausedMs },
      volumes,
      diskSpace,
      peers: this.network.node(name),
      access: { index: 0 },
      waitForIndex: () => Promise.resolve(),
      pauses: {
        whilePaused: async (_, work) => {
          this.pauses += 1
          await this.aroundPause(work)
          this.#pausedMs += this.pauseMs
          return Math.sign(this.pauseMs)
        },
      },
      mesh,
    })
    mesh.handle(COPY_METHOD, (request, from) => copies.onRequest(request, from))
    mesh.handle(PACK_METHOD, async (request, from) => {
      await this.beforePack(request)
      return await this.node(name).copies.onPackRequest(request, from)
    })
    this.#nodes.set(name, { volumes, copies, diskSpace })
  }

  /** Returns the path of a file, given as `NODE/VOLUME/PATH`. */
  path(file: string): string {
    return join(this.directory, file.replace('/', '/volumes/'))
  }

  write(file: string, content: string | Uint8Array): void {
    mkdirSync(dirname(this.path(file)), { recursive: true })
    writeFileSync(this.path(file), content)
  }

  /** By default, copies `db` from `a` to `b`. */
  copy(
    request: Partial<CopyRequest> = {},
    signal = new AbortController().signal,
  ): Promise<CopyResult> {
    const route = { volumes: ['db'], fromNodeId: 'a', toNodeId: 'b' }
    return this.copier.copy(
      { ...route, existing: 'refuse', containers: 'pause', ...request },
      { signal },
    )
  }

  inspect(nodeId: string, ...names: readonly string[]): Promise<readonly string[]> {
    return this.copier.inspect(nodeId, names, new AbortController())
  }

  /** Registers a container that uses `db`, until the result is disposed of. */
  async use(name: string): Promise<AsyncDisposable> {
    const { volumes } = this.node(name)
    mkdirSync(join(this.directory, name, 'containers', 'user'), { recursive: true })
    const Mounts = [{ Type: 'volume', Source: 'db', Target: '/data' }]
    const task = { id: 'user', spec: { ContainerSpec: { Mounts } } }
    await volumes.prepare({ task } as unknown as TaskPlan)
    return { [Symbol.asyncDispose]: async () => void (await volumes.release('user')) }
  }

  async [Symbol.asyncDispose](): Promise<void> {
    for (const { copies } of this.#nodes.values()) await copies[Symbol.asyncDispose]()
    await this.#cleanUps.disposeAsync()
    rmSync(this.directory, { recursive: true })
  }
}
