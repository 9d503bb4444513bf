/**
 * Where the agents of one test file run real tasks: a folder, an image, an identity, a subnet and
 * the executor of this machine. Files run at the same time, so each has a subnet of its own.
 */
import { mkdir, mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test from 'ava'
import type { ExecutionContext } from 'ava'
import { newIdentifier } from '../../base/identifiers.ts'
import { systemRandom } from '../../base/random.ts'
import { firstMissing, testUnless } from '../../base/testing/needs.ts'
import type { MissingPrerequisite, ConditionalTest } from '../../base/testing/needs.ts'
import type { RestartPolicy, TaskSpec } from '../../store/specs/spec.ts'
import { Agent } from '../agent.ts'
import type { Executor } from '../../runtime/executor.ts'
import {
  COMPONENTS,
  chooseTestExecutor,
  missingContainerSupport,
} from '../../runtime/testing/executors.ts'
import { buildTestImage, makeRootfs, oneImage } from '../../runtime/testing/rootfs.ts'
import { TestCluster } from './test-cluster.ts'

export const NEVER: RestartPolicy = { Condition: 'none' }
export const AT_ONCE: RestartPolicy = { Condition: 'any', Delay: 0 }

/** As `daemon --executor` takes it. */
type ExecutorKind = 'auto' | 'process'

/** What all tests of a file share. */
export class AgentGround {
  readonly nodeId = newIdentifier(systemRandom)
  readonly base: string
  readonly rootfs: string
  /** The first three numbers of every address. */
  readonly #prefix: string
  /** Of the kinds that were wanted, in that order, each once; none where tasks cannot run. */
  readonly executors: Executor[] = []
  readonly #lack: MissingPrerequisite | undefined = firstMissing('busybox')
  #nextHost = 10

  private constructor(base: string, prefix: string) {
    this.base = base
    this.rootfs = join(base, 'rootfs')
    this.#prefix = prefix
  }

  /** Makes the image and chooses executors, if tasks can run here; removes all at the end. */
  static async prepare(
    name: string,
    prefix: string,
    kinds: readonly ExecutorKind[] = ['auto'],
  ): Promise<AgentGround> {
    const base = await mkdtemp(join(tmpdir(), `skein-agent-${name}-`))
    const ground = new AgentGround(base, prefix)
    if (ground.#lack === undefined) {
      await mkdir(ground.rootfs)
      await makeRootfs(ground.rootfs)
      for (const kind of kinds) await ground.#add(kind)
    }
    test.after.always(async () => {
      for (const executor of ground.executors) await executor.dispose()
      await rm(base, { recursive: true, force: true })
    })
    return ground
  }

  async #add(kind: ExecutorKind): Promise<void> {
    const executor = await this.chooseExecutor(this.base, kind)
    // Where there are no containers, both kinds are processes.
    if (this.executors.some(({ name }) => name === executor.name)) await executor.dispose()
    else this.executors.push(executor)
  }

  /** Declares a test of real tasks. */
  get test(): ConditionalTest['serial'] {
    return testUnless(this.#lack).serial
  }

  /** Declares a test of what only containers have: mounts and a network of their own. */
  get containerTest(): ConditionalTest['serial'] {
    const [best] = this.executors
    return testUnless(this.#lack ?? (best && missingContainerSupport(best))).serial
  }

  get subnet(): string {
    return `${this.#prefix}.0/24`
  }

  nextAddress(): string {
    this.#nextHost += 1
    return `${this.#prefix}.${this.#nextHost}`
  }

  /** An executor over this directory, as a daemon chooses it. */
  chooseExecutor(dataDirectory: string, wanted: ExecutorKind = 'auto'): Promise<Executor> {
    return chooseTestExecutor({ dataDirectory, wanted }, this.nodeId)
  }

  /** An agent that runs, by the shared executor if no other is given. */
  async start(
    cluster: TestCluster,
    dataDirectory: string,
    executor = this.executors[0],
  ): Promise<Agent> {
    if (executor === undefined) throw new Error('no executor')
    const images = oneImage(buildTestImage(this.rootfs))
    const parts = { ...COMPONENTS, store: cluster.store, proposer: cluster, images, executor }
    const agent = new Agent(parts, { nodeId: this.nodeId, dataDirectory })
    await agent.start()
    return agent
  }

  /** A cluster and an agent in it, for one test. */
  async world(
    t: ExecutionContext,
    cluster = new TestCluster(),
    directory?: string,
  ): Promise<World> {
    const dataDirectory = directory ?? (await mkdtemp(join(this.base, 'data-')))
    if (cluster.store.index === 0) await cluster.begin(this.nodeId, this.subnet)
    const world = new World(this, cluster, dataDirectory, await this.start(cluster, dataDirectory))
    t.teardown(() => world.agent.removeAll())
    return world
  }
}

/** A cluster with one node, and the agent that runs on it now. */
export class World {
  readonly cluster: TestCluster
  readonly dataDirectory: string
  agent: Agent
  readonly #ground: AgentGround

  constructor(ground: AgentGround, cluster: TestCluster, dataDirectory: string, agent: Agent) {
    this.#ground = ground
    this.cluster = cluster
    this.dataDirectory = dataDirectory
    this.agent = agent
  }

  /** Stops the agent and starts another one over the same directory, as a restart of the daemon. */
  async restart(): Promise<void> {
    await this.agent.stop()
    this.agent = await this.#ground.start(this.cluster, this.dataDirectory)
  }

  /** Assigns a task that runs the script; its id. */
  run({ script, ...spec }: Partial<TaskSpec> & { readonly script: string }): Promise<string> {
    const container = { Image: 'busybox:1', Command: ['sh', '-c', script], StopGracePeriod: 3e8 }
    const ContainerSpec = { ...container, ...spec.ContainerSpec }
    const address = this.#ground.nextAddress()
    return this.cluster.assign(this.#ground.nodeId, { ...spec, ContainerSpec }, { address })
  }
}

/** All values of a stream that ends. */
export async function collect<T>(values: AsyncIterable<T>): Promise<T[]> {
  const list: T[] = []
  for await (const value of values) list.push(value)
  return list
}

/** The lines that a task has written. */
export async function logOf(world: World, taskId: string): Promise<string[]> {
  return (await collect(world.agent.readLogs(taskId))).map(({ line }) => line)
}
