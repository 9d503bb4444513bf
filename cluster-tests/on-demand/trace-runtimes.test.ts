/** Checks `skein trace` with each kind of runtime, since they all create their own cgroups. */
import test from 'ava'
import { firstMissing, testRequiring } from '../../src/base/testing/needs.ts'
import { PrivateContainerd } from '../../src/runtime/testing/private-containerd.ts'
import { RUNSC } from '../../src/runtime/testing/gvisor.ts'
import { SKEIN, skein, skeinOk, until } from '../../scripts/daemon-process.ts'
import { runningTasks } from '../harness/running-tasks.ts'
import { IMAGE, TestSwarm } from '../harness/swarm.ts'
import { RunningTrace } from '../harness/tracing.ts'

const NEEDS = [
  'root',
  'mounts',
  'namespaces',
  'busybox',
  'bpf',
  'containerd',
  'runsc',
  'runc',
] as const
const traceTest = testRequiring(...NEEDS).serial

const resources = new AsyncDisposableStack()
let swarm: TestSwarm

test.before(async () => {
  if (firstMissing(...NEEDS) !== undefined) return
  const { address } = resources.use(await PrivateContainerd.start())
  const flags = [
    '--containerd',
    address,
    '--add-runtime',
    `runsc=${RUNSC}`,
    '--add-runtime',
    'plain=runc',
  ]
  swarm = resources.use(new TestSwarm(1, 134, [{ program: { command: [SKEIN], flags } }]))
  await swarm.start()
  await swarm.form(1)
  await swarm.loadImage()
})
test.after.always(() => resources.disposeAsync())

/** Starts a trace of a new service, and then the service's only task. */
async function traceFromStart(name: string, label: string): Promise<RunningTrace> {
  const node = swarm.node(0)
  const flags = ['--name', name, '--label', label, '--replicas', '0', '--stop-grace-period', '0s']
  await skeinOk(node, 'service', 'create', '--detach', ...flags, IMAGE, '/bin/sleep', '1000')
  const trace = resources.use(new RunningTrace(node, '--json', name))
  await trace.until('the node', () => trace.records('ready').length > 0)
  await skeinOk(node, 'service', 'scale', '--detach', `${name}=1`)
  await until('the task', async () => (await runningTasks(node, name)).length > 0)
  return trace
}

const LABELS = {
  runc: 'skein.runtime=plain',
  containerd: 'skein.runtime=containerd',
  userns: 'skein.userns=remap',
}

for (const [name, label] of Object.entries(LABELS)) {
  traceTest(
    `a task with ${label} is traced from its start, and so are its exec commands`,
    async (t) => {
      const trace = await traceFromStart(name, label)
      await skein(swarm.node(0), 'exec', `${name}.1`, '/bin/nc', '127.0.0.1', '81')
      await trace.until('a connection', () => trace.records('connect').length > 0)
      t.deepEqual(
        trace.records('exec').map(({ Args }) => Args.join(' ')),
        ['/bin/sleep 1000', '/bin/nc 127.0.0.1 81'],
      )
      t.like(trace.records('connect'), [{ Address: '127.0.0.1', Port: 81 }])
    },
  )
}

traceTest(
  'the trace of a gVisor task fails with the reason, and shows nothing of the sandbox',
  async (t) => {
    const trace = await traceFromStart('sandbox', 'skein.runtime=runsc')
    t.is(await trace.exited, 1)
    t.regex(trace.stderr, /cannot trace sandbox\.1\..*: it runs in a sandbox with its own kernel/)
    t.deepEqual(trace.records('exec'), [])
  },
)
