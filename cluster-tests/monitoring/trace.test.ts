/** `skein trace` on a manager, for a service whose tasks run on the manager and on a worker. */
import type { ExecutionContext } from 'ava'
import { testRequiring } from '../../src/base/testing/needs.ts'
import { skein, skeinOk, until, type Daemon } from '../../scripts/daemon-process.ts'
import { IMAGE, TestSwarm } from '../harness/swarm.ts'
import { RunningTrace, bpfDescriptors } from '../harness/tracing.ts'

const traceTest = testRequiring('root', 'mounts', 'namespaces', 'busybox', 'bpf').serial

/** Starts a swarm with the service `web`. */
async function setUp(
  t: ExecutionContext,
  replicas: number,
): Promise<{ swarm: TestSwarm; manager: Daemon; worker: Daemon }> {
  const swarm = new TestSwarm(2, 132)
  t.teardown(() => swarm[Symbol.asyncDispose]())
  const [manager, worker] = [swarm.node(0), swarm.node(1)]
  await swarm.start()
  await swarm.form(1)
  await Promise.all([swarm.loadImage(), swarm.tolerateSlowStarts()])
  const flags = [
    ...['--name=web', `--replicas=${replicas}`, '--limit-memory=16m', '--stop-grace-period=0s'],
    ...['--health-cmd=/bin/sleep 0', '--health-interval=500ms'],
  ]
  await skeinOk(manager, 'service', 'create', '--detach', ...flags, IMAGE, '/bin/sleep', '1000')
  await swarm.untilRunning(manager, replicas)
  return { swarm, manager, worker }
}

/** Returns the name of the task of `web` on a node. */
function taskOn(manager: Daemon, node: string): Promise<string> {
  return skeinOk(manager, 'service', 'ps', `--filter=node=${node}`, '--format={{.Name}}', 'web')
}

async function shell(manager: Daemon, node: string, script: string): Promise<void> {
  await skein(manager, 'exec', await taskOn(manager, node), 'sh', '-c', script)
}

function untilDetached(...daemons: Daemon[]): Promise<boolean> {
  return until('no eBPF objects', () =>
    Promise.resolve(daemons.every((daemon) => bpfDescriptors(daemon).length === 0)),
  )
}

traceTest(
  'tasks that start during a trace are traced from their first program, on every node',
  async (t) => {
    const { swarm, manager, worker } = await setUp(t, 0)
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
      t.deepEqual(
        trace
          .records('attached')
          .map(({ Node }) => Node)
          .toSorted(),
        ['n1', 'n2'],
      )
      t.true(bpfDescriptors(manager).length > 0 && bpfDescriptors(worker).length > 0)
    }
    await untilDetached(manager, worker)
    await swarm.untilRunning(manager, 2)
  },
)

traceTest(
  'the trace of a task shows its programs, connections and OOM victims as escaped text',
  async (t) => {
    const { manager } = await setUp(t, 2)
    await using trace = new RunningTrace(manager, await taskOn(manager, 'n2'))
    await trace.until('the task', () => trace.stderr.includes('Tracing'))
    t.is(bpfDescriptors(manager).length, 0)
    // The kernel kills `dd` first, although `tail` is the one that asks for the memory.
    const script = `
    /bin/echo '\u001B[2J\nfake'; /bin/nc 127.0.0.1 81
    (echo 1000 >/proc/self/oom_score_adj; exec /bin/dd if=/dev/zero bs=4M) |
      (head -c 1; exec /bin/tail /dev/zero)`
    await shell(manager, 'n2', script)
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
    const { manager, worker } = await setUp(t, 0)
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
    const { manager, worker } = await setUp(t, 2)
    await using trace = new RunningTrace(manager, '--json', 'web')
    await trace.until('both nodes', () => trace.records('ready').length === 2)
    await worker.kill('SIGKILL')
    await trace.until('a warning', () =>
      trace.stderr.includes('cannot trace on node n2: it is unreachable'),
    )
    await shell(manager, 'n1', '/bin/echo meanwhile')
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
  const { manager, worker } = await setUp(t, 0)
  await using trace = new RunningTrace(manager, '--json', 'web')
  await trace.until('both nodes', () => trace.records('ready').length === 2)
  await manager.kill('SIGKILL')
  t.is(await trace.exited, 1)
  t.regex(trace.stderr, /the daemon stopped or the connection was lost/)
  await untilDetached(worker)
})
