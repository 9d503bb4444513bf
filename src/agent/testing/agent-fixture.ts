/**
 * Fixtures for agent tests that run real tasks. Each test file gets a directory, an image, a node
 * ID and this machine's executor. Each file also gets its own subnet, because test files run
 * concurrently.
 */
import { mkdir, mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test from 'ava'
import type { ExecutionContext } from 'ava'
import type { Limitation } from '../../store/tables/node-limitations.ts'
import { newIdentifier } from '../../base/identifiers.ts'
import { systemRandom } from '../../base/random.ts'
import { firstMissing, testUnless } from '../../base/testing/needs.ts'
import type { MissingPrerequisite, ConditionalTest } from '../../base/testing/needs.ts'
import type { RestartPolicy, TaskSpec } from '../../store/specs/spec.ts'
import { Agent } from '../agent.ts'
import type { ContractSupport } from '../partition/partition-contracts.ts'
import type { TaskHook } from '../task-hooks.ts'
import type { TaskVolumes } from '../runner-components.ts'
import type { Executor } from '../../runtime/executor.ts'
import {
  runtimesOf,
  COMPONENTS,
  chooseTestExecutor,
  missingContainerSupport,
} from '../../runtime/testing/executors.ts'
import { buildTestImage, makeRootfs, singleImageStore } from '../../runtime/testing/rootfs.ts'
import { TestCluster } from './test-cluster.ts'
import type { PartnerSupport } from '../standby/interfaces.ts'

export const NEVER: RestartPolicy = { Condition: 'none' }
export const RESTART_IMMEDIATELY: RestartPolicy = { Condition: 'any', Delay: 0 }

/** `auto` chooses the executor as a daemon would, and `process` forces the process executor. */
type ExecutorKind = 'auto' | 'process'

/** The resources that all tests in a file share. */
export class AgentSuite {
  readonly nodeId = newIdentifier(systemRandom)
  readonly base: string
  readonly rootfs: string
  /** The first three octets of every address. */
  readonly #addressPrefix: string
  /** The distinct executors of the requested kinds, in order. Empty if tasks cannot run here. */
  readonly executors: Executor[] = []
  /** The hooks of all agents that this suite starts. */
  readonly taskHooks: TaskHook[] = []
  readonly limitations = new Map<string, Limitation | undefined>()
  /** Prepares the volumes for all agents that this suite starts. */
  volumes: TaskVolumes | undefined
  /** Connects all agents that this suite starts to their partners. */
  partners: PartnerSupport | undefined
  readonly #missingPrerequisite: MissingPrerequisite | undefined = firstMissing('busybox')
  #nextHost = 10

  private constructor(base: string, prefix: string) {
    this.base = base
    this.rootfs = join(base, 'rootfs')
    this.#addressPrefix = prefix
  }

  /**
   * Creates the image and chooses executors if tasks can run here. Cleans up after the last test.
   */
  static async prepare(
    name: string,
    prefix: string,
    kinds: readonly ExecutorKind[] = ['auto'],
  ): Promise<AgentSuite> {
    const base = await mkdtemp(join(tmpdir(), `skein-agent-${name}-`))
    const suite = new AgentSuite(base, prefix)
    if (suite.#missingPrerequisite === undefined) {
      await mkdir(suite.rootfs)
      await makeRootfs(suite.rootfs)
      for (const kind of kinds) await suite.#addExecutor(kind)
    }
    test.after.always(async () => {
      for (const executor of suite.executors) await executor.dispose()
      await rm(base, { recursive: true, force: true })
    })
    return suite
  }

  async #addExecutor(kind: ExecutorKind): Promise<void> {
    const executor = await this.chooseExecutor(this.base, kind)
    // On a host without containers, both kinds yield the process executor.
    if (this.executors.some(({ name }) => name === executor.name)) await executor.dispose()
    else this.executors.push(executor)
  }

  /** Declares a test that runs real tasks. */
  get test(): ConditionalTest['serial'] {
    return testUnless(this.#missingPrerequisite).serial
  }

  /** Declares a test that needs container features: mounts or a separate network. */
  get containerTest(): ConditionalTest['serial'] {
    const [best] = this.executors
    return testUnless(this.#missingPrerequisite ?? (best && missingContainerSupport(best))).serial
  }

  get subnet(): string {
    return `${this.#addressPrefix}.0/24`
  }

  nextAddress(): string {
    this.#nextHost += 1
    return `${this.#addressPrefix}.${this.#nextHost}`
  }

  /** Chooses an executor for this directory the way a daemon does. */
  chooseExecutor(dataDirectory: string, kind: ExecutorKind = 'auto'): Promise<Executor> {
    return chooseTestExecutor({ dataDirectory, kind }, this.nodeId)
  }

  /** Starts an agent. It uses the shared executor by default. */
  async start(
    cluster: TestCluster,
    dataDirectory: string,
    executor = this.executors[0],
    contracts?: ContractSupport,
  ): Promise<Agent> {
    if (executor === undefined) throw new Error('no executor')
    const images = singleImageStore(buildTestImage(this.rootfs))
    const components = {
      ...COMPONENTS,
      store: cluster.store,
      proposer: cluster,
      images,
      taskHooks: this.taskHooks,
      volumes: this.volumes,
      partners: this.partners,
      limitations: this.limitations,
      runtimes: runtimesOf(executor, dataDirectory, {
        added: [],
        cdiDirectories: [join(dataDirectory, 'cdi')],
      }),
    }
    const agent = new Agent({ ...components, contracts }, { nodeId: this.nodeId, dataDirectory })
    await agent.start()
    return agent
  }

  /** Creates a cluster with a running agent, for one test. */
  async createFixture(
    t: ExecutionContext,
    cluster = new TestCluster(),
    directory?: string,
  ): Promise<AgentFixture> {
    const dataDirectory = directory ?? (await mkdtemp(join(this.base, 'data-')))
    if (cluster.store.index === 0) await cluster.bootstrap(this.nodeId, this.subnet)
    const fixture = new AgentFixture(
      this,
      cluster,
      dataDirectory,
      await this.start(cluster, dataDirectory),
    )
    t.teardown(() => fixture.agent.removeAll())
    return fixture
  }
}

/** A single-node cluster and its current agent. */
export class AgentFixture {
  readonly cluster: TestCluster
  readonly dataDirectory: string
  agent: Agent
  readonly #suite: AgentSuite

  constructor(suite: AgentSuite, cluster: TestCluster, dataDirectory: string, agent: Agent) {
    this.#suite = suite
    this.cluster = cluster
    this.dataDirectory = dataDirectory
    this.agent = agent
  }

  /** Simulates a daemon restart by replacing the agent with a new one on the same directory. */
  async restart(): Promise<void> {
    await this.agent.stop()
    this.agent = await this.#suite.start(this.cluster, this.dataDirectory)
  }

  /** Assigns a task that runs the script, and returns its ID. */
  run({ script, ...spec }: Partial<TaskSpec> & { readonly script: string }): Promise<string> {
    const container = { Image: 'busybox:1', Command: ['sh', '-c', script], StopGracePeriod: 3e8 }
    const ContainerSpec = { ...container, ...spec.ContainerSpec }
    const address = this.#suite.nextAddress()
    return this.cluster.assign(this.#suite.nodeId, { ...spec, ContainerSpec }, { address })
  }
}

/** Collects all values of a finite stream. */
export async function collect<T>(values: AsyncIterable<T>): Promise<T[]> {
  const list: T[] = []
  for await (const value of values) list.push(value)
  return list
}

/** Returns the lines that a task has written. */
export async function readLogLines(fixture: AgentFixture, taskId: string): Promise<string[]> {
  return (await collect(fixture.agent.readLogs(taskId))).flat().map(({ line }) => line)
}

/** Counts an agent's running tasks and all of its tasks. */
export function countTasks(agent: Agent): { readonly running: number; readonly total: number } {
  const states = agent.tasks().map(({ status }) => status.state)
  return { running: states.filter((state) => state === 'running').length, total: states.length }
}
