/**
 * A program that runs only an agent, for tests that kill it with SIGKILL. The program has its own
 * store with a single task, described by the command-line argument. It prints one JSON line once
 * the task is running.
 */
import { systemClock } from '../../base/clock.ts'
import { silentLogger } from '../../base/log.ts'
import { systemRandom } from '../../base/random.ts'
import { copyLayers } from '../../image/storage/layer-copy.ts'
import type { TaskSpec } from '../../store/specs/spec.ts'
import { Agent } from '../agent.ts'
import { chooseExecutor } from '../../runtime/choose-executor.ts'
import { buildTestImage, singleImageStore } from '../../runtime/testing/rootfs.ts'
import { TestCluster } from './test-cluster.ts'
import { runtimesOf } from '../../runtime/testing/executors.ts'

/** The program's only argument, as JSON. */
export interface DaemonArguments {
  readonly nodeId: string
  readonly dataDirectory: string
  readonly rootfs: string
  readonly subnet: string
  readonly address: string
  readonly kind: 'auto' | 'process'
  readonly spec: TaskSpec
}

const args = JSON.parse(process.argv[2] ?? '{}') as DaemonArguments
const components = { clock: systemClock, random: systemRandom, log: silentLogger, copyLayers }
const cluster = new TestCluster()
await cluster.bootstrap(args.nodeId, args.subnet)
const executor = await chooseExecutor(components, {
  dataDirectory: args.dataDirectory,
  kind: args.kind,
  isolation: 'copy',
  swarm: { nodeId: () => args.nodeId, addressPools: () => [] },
})
const agent = new Agent(
  {
    ...components,
    store: cluster.store,
    proposer: cluster,
    runtimes: runtimesOf(executor, args.dataDirectory),
    images: singleImageStore(buildTestImage(args.rootfs)),
  },
  args,
)
await agent.start()
const id = await cluster.assign(args.nodeId, args.spec, { address: args.address })
const task = await cluster.untilState(id, 'running')
process.stdout.write(`${JSON.stringify({ id, pid: task.status.container?.pid })}\n`)
// Keep running until killed. The agent's watchers alone do not keep a process alive.
setInterval(() => {}, 1_000_000)
