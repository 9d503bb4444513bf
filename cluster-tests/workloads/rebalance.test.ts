/** Checks with real daemons and containers that a node that joins or returns gets its share. */
import { testRequiring } from '../../src/base/testing/needs.ts'
import { skein, skeinOk, until } from '../../scripts/daemon-process.ts'
import { IMAGE, TestSwarm } from '../harness/swarm.ts'

const containerTest = testRequiring('root', 'mounts', 'busybox').serial

/** Starts a swarm that only its first daemon has joined. */
async function startFirstNode(swarm: TestSwarm): Promise<void> {
  await swarm.start()
  await skeinOk(swarm.node(0), 'swarm', 'init')
  await swarm.loadImage()
}

async function createService(swarm: TestSwarm, name: string, ...rest: readonly string[]) {
  const flags = '--detach --replicas 2 --stop-signal SIGKILL'.split(' ')
  await skeinOk(swarm.node(0), 'service', 'create', '--name', name, ...flags, ...rest)
}

/** Returns the names of the nodes of the service's running replicas, in slot order. */
async function placement(swarm: TestSwarm, name: string): Promise<string> {
  const options = ['--filter', 'desired-state=running', '--format', '{{.Node}} {{.CurrentState}}']
  const lines = await skeinOk(swarm.node(0), 'service', 'ps', ...options, name)
  return [...lines.matchAll(/^(\S+) Running/gm)].map(([, node]) => node).join(' ')
}

containerTest(
  'service rebalance moves a replica to a new node, unless it fails there',
  async (t) => {
    await using swarm = new TestSwarm(2, 228)
    const manager = swarm.node(0)
    await startFirstNode(swarm)
    await createService(swarm, 'web', '--env', 'WORD=sealed', IMAGE)
    const script = '[ $NODE = n1 ] && exec sleep 9999; echo no camera; exit 3'
    const env = ['--env', 'NODE={{.Node.Hostname}}']
    await createService(swarm, 'picky', ...env, IMAGE, 'sh', '-c', script)
    await swarm.untilRunning(manager, 4)
    await swarm.join(swarm.node(1), 'worker')
    await swarm.untilReady(manager, 2)
    const version = () => skeinOk(manager, 'service', 'inspect', '-f', '{{.Version.Index}}', 'web')
    const before = await version()

    const { code, stdout, stderr } = await skein(manager, 'service', 'rebalance', 'web', 'picky')
    t.log(stdout, stderr)
    t.is(code, 1)
    t.regex(stdout, /^web\.2: n1 -> n2: moved\nService web is balanced: 1 replica moved$/m)
    t.regex(
      stderr,
      /^Service picky was not fully rebalanced \(0 replicas moved, 1 failed\): paused/,
    )
    t.regex(stderr, /^Task picky\.2 on n2: .*exit \(3\)/m)
    t.is(await placement(swarm, 'web'), 'n1 n2')
    await until('picky to be back', async () => (await placement(swarm, 'picky')) === 'n1 n1')
    t.is(await version(), before)
    t.is(
      await skeinOk(manager, 'service', 'rebalance', 'web'),
      'web\nService web is already balanced',
    )
  },
)

containerTest('the label moves a replica back to a node that returns (long)', async (t) => {
  t.timeout(240_000)
  await using swarm = new TestSwarm(2, 229)
  const [manager, worker] = [swarm.node(0), swarm.node(1)]
  await startFirstNode(swarm)
  await swarm.join(worker, 'worker')
  await swarm.untilReady(manager, 2)
  const labels = ['--label', 'skein.rebalance=on']
  await createService(swarm, 'web', ...labels, '--update-order', 'start-first', IMAGE)
  await swarm.untilRunning(manager, 2)
  await swarm.cutPower(worker)
  const isOn = (nodes: string) => async () => (await placement(swarm, 'web')) === nodes
  await until('both replicas to be on n1', isOn('n1 n1'), 60_000)
  await worker.start()
  await until('a replica to be back on n2', isOn('n1 n2'), 150_000)
  const format = '{{.SkeinRebalance.State}} {{.SkeinRebalance.Moved}}'
  const inspect = () => skeinOk(manager, 'service', 'inspect', '-f', format, 'web')
  await until('the rebalance to complete', async () => (await inspect()) === 'completed 1')
  t.is(await placement(swarm, 'web'), 'n1 n2')
})
