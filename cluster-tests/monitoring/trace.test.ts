/** `skein trace` on a manager, for a service whose tasks run on the manager and on a worker. */
import test from 'ava'
import { firstMissing, testRequiring } from '../../src/base/testing/needs.ts'
import { skein, skeinOk, until } from '../../scripts/daemon-process.ts'
import { IMAGE, TestSwarm } from '../harness/swarm.ts'
import { RunningTrace, bpfDescriptors } from '../harness/tracing.ts'

const NEEDS = ['root', 'mounts', 'namespaces', 'busybox', 'bpf'] as const
const traceTest = testRequiring(...NEEDS).serial
const hasPrerequisites = firstMissing(...NEEDS) === undefined

const swarm = new TestSwarm(2, 132)
const [manager, worker] = [swarm.node(0), swarm.node(1)]

/** The name of the task of `web` on each node. */
const tasks = new Map<string, string>()

function shell(node: string, script: string): ReturnType<typeof skein> {
  return skein(manager, 'exec', tasks.get(node) ?? '', 'sh', '-c', script)
}

function untilDetached(...daemons: (typeof manager)[]): Promise<boolean> {
  return until('no eBPF objects', () =>
    Promise.resolve(daemons.every((daemon) => bpfDescriptors(daemon).length === 0)),
  )
}

test.before(async () => {
  if (!hasPrerequisites) return
  await swarm.start()
  await swarm.form(1)
  await Promise.all([swarm.loadImage(), swarm.tolerateSlowStarts()])
  const flags = [
    '--name',
    'web',
    '--replicas',
    '0',
    '--limit-memory',
    '16m',
    '--stop-grace-period',
    '0s',
  ]
  const health = ['--health-cmd', '/bin/sleep 0', '--health-interval', '500ms']
  await skeinOk(
    manager,
    'service',
    'create',
    '--detach',
    ...flags,
    ...health,
    IMAGE,
    '/bin/sleep',
    '1000',
  )
})
test.after.always(() => hasPrerequisites && swarm[Symbol.asyncDispose]())

traceTest(
  'tasks that start during a trace are traced from their first program, on every node',
  async (t) => {
    {
      await using trace = new RunningTrace(manager, '--json', 'web')
      await trace.until('both nodes', () => trace.records('ready').length === 2)
      await skeinOk(manager, 'service', 'scale', '--detach', 'web=2')
      const nodesThatRan = (command: string): Set<string> =>
        new Set(
          trace
            .records('exec')
            .flatMap(({ Args, Node }) => (Args.join(' ') === command ? [Node] : [])),
        )
      await trace.until('health checks', () => nodesThatRan('/bin/sleep 0').size === 2)
      t.deepEqual([...nodesThatRan('/bin/sleep 1000')].toSorted(), ['n1', 'n2'])
      t.regex(
        trace.stderr,
        /^Waiting for a task to start.*\n(Tracing web\.[12]\.\w{12}@n[12]\n){2}$/,
      )
      for (const { Node, Task } of trace.records('attached')) tasks.set(Node, Task)
      t.true(bpfDescriptors(manager).length > 0 && bpfDescriptors(worker).length > 0)
    }
    await untilDetached(manager, worker)
    await swarm.untilRunning(manager, 2)
  },
)

traceTest(
  'the trace of a task shows its programs, connections and OOM victims as escaped text',
  async (t) => {
    await using trace = new RunningTrace(manager, tasks.get('n2') ?? '')
    await trace.until('the task', () => trace.stderr.includes('Tracing'))
    t.is(bpfDescriptors(manager).length, 0)
    // The kernel kills `dd` first, although `tail` is the one that asks for the memory.
    const script = `
    /bin/echo '\u001B[2J\nfake'; /bin/nc 127.0.0.1 81
    (echo 1000 >/proc/self/oom_score_adj; exec /bin/dd if=/dev/zero bs=4M) |
      (head -c 1; exec /bin/tail /dev/zero)`
    await shell('n2', script)
    await trace.until('an OOM kill', () => trace.stdout.includes(' oom '))
    t.regex(
      trace.stdout,
      /^[\d:.]{12} {2}web\.\d\.\w{12}@n2 {2}exec +echo\[\d+\] {2}\/bin\/echo '\\u001b\[2J\\nfake'$/m,
    )
    t.regex(trace.stdout, /connect {2}nc\[\d+\] {2}tcp 127\.0\.0\.1:81$/m)
    t.regex(trace.stdout, /oom +dd\[\d+\] {2}killed for lack of memory$/m)
  },
)

traceTest(
  'an unknown name is refused with a suggestion, and a worker refuses to trace',
  async (t) => {
    const [unknown, onWorker] = await Promise.all([
      skein(manager, 'trace', 'wbe'),
      skein(worker, 'trace', 'web'),
    ])
    t.deepEqual([unknown.code, onWorker.code], [1, 1])
    t.regex(unknown.stderr, /no such task or service: wbe\n.*web/s)
    t.regex(onWorker.stderr, /not a swarm manager/)
  },
)

traceTest(
  'a node that dies is named while the others continue, and is traced again when it returns',
  async (t) => {
    await using trace = new RunningTrace(manager, '--json', 'web')
    await trace.until('both nodes', () => trace.records('ready').length === 2)
    await worker.kill('SIGKILL')
    await trace.until('a warning', () =>
      trace.stderr.includes('cannot trace on node n2: it is unreachable'),
    )
    await shell('n1', '/bin/echo meanwhile')
    await trace.until('an event', () =>
      trace.records('exec').some(({ Args }) => Args[1] === 'meanwhile'),
    )
    await worker.start()
    await trace.until('the worker', () => trace.records('ready').length === 3)
    t.is(trace.records('unavailable').length, 1)

    await skeinOk(manager, 'service', 'rm', 'web')
    t.is(await trace.exited, 0)
    await untilDetached(manager, worker)
  },
)

traceTest('a worker detaches when the manager dies', async (t) => {
  await skeinOk(
    manager,
    'service',
    'create',
    '--detach',
    '--name',
    'idle',
    '--replicas',
    '0',
    IMAGE,
  )
  await using trace = new RunningTrace(manager, '--json', 'idle')
  await trace.until('both nodes', () => trace.records('ready').length === 2)
  await manager.kill('SIGKILL')
  t.is(await trace.exited, 1)
  t.regex(trace.stderr, /the daemon stopped or the connection was lost/)
  await untilDetached(worker)
})
