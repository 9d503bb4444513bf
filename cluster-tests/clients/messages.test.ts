/**
 * Checks the first commands that users try, and what those commands print when a service cannot
 * start.
 */
import test from 'ava'
import { skein, skeinOk, until } from '../../scripts/daemon-process.ts'
import { IMAGE, TestSwarm } from '../harness/swarm.ts'

test.serial(
  'ps, logs and status show what is running, what is not, and how to fix it',
  async (t) => {
    await using swarm = new TestSwarm(2, 89)
    await swarm.start()
    await swarm.form(1)
    await swarm.loadImage()
    const [manager, worker] = [swarm.node(0), swarm.node(1)]
    const command = ['sh', '-c', 'trap "exit 0" TERM; while echo tick; do sleep 1; done']
    const create = ['service', 'create', '--detach']
    await skeinOk(manager, ...create, '--name', 'clock', '--replicas', '2', IMAGE, ...command)
    const names = ['ps', '--filter', 'status=running', '--format', '{{.Name}} {{.Node}}']
    await until('both replicas', async () => {
      return (await skeinOk(manager, ...names)).split('\n').length === 2
    })
    t.regex(await skeinOk(manager, 'status'), /Nodes: +2\/2 ready\nServices: 1\/1 converged/)
    t.regex(await skeinOk(worker, 'status'), /n2 is a worker/)
    await until('the worker to list its container', async () => {
      return /\bclock\.\d\S* +hello:1 +n2 +Up /.test(await skeinOk(worker, 'ps'))
    })
    await until('a log line from one task', async () => {
      return /^clock\.2\.\w{12}@n\d +\| tick/.test(await skeinOk(manager, 'logs', 'clock.2'))
    })

    // No node has the image, so the command fails and explains why.
    const failed = await skein(
      manager,
      'service',
      'create',
      '--timeout',
      '2s',
      '--name',
      'api',
      'api:7',
    )
    t.is(failed.code, 1)
    t.regex(failed.stderr, /Timed out: no task has started[^]*\napi: 0 out of 1 tasks/)
    await until('status to show the cause and the remedy', async () => {
      const status = await skeinOk(manager, 'status')
      return /\napi 0\/1: .*"api:7": not found[^]*\n {2}→ .*skein image load --input FILE/.test(
        status,
      )
    })
  },
)

test.serial('explain works on any manager, and its advice places the service', async (t) => {
  await using swarm = new TestSwarm(2, 89)
  await swarm.start()
  await swarm.form(2)
  await swarm.loadImage()
  const leader = await swarm.leader()
  const follower = swarm.node(leader === swarm.node(0) ? 1 : 0)
  await skeinOk(leader, 'node', 'update', '--availability', 'pause', 'n2')
  const rules = ['--constraint', 'node.labels.zone==roof', '--reserve-memory', '100000G']
  const flags = ['--detach', '--name', 'web', '--stop-signal', 'KILL', ...rules]
  await skeinOk(follower, 'service', 'create', ...flags, IMAGE, 'sleep', '1000')
  await until('the task to be pending', async () => (await swarm.tasks(follower)).length === 1)

  const { stdout, stderr } = await skein(follower, 'explain', 'web.1')
  t.is(stderr, '', 'the leader reported its recent failures')
  t.regex(stdout, /\nn1 +resources +needs 97.66TiB of memory, .* free\n +constraint +needs node/)
  t.regex(stdout, /\nn2 +availability +the node is paused\n/)
  const first = stdout.slice(stdout.indexOf('\n1. '), stdout.indexOf('\n2. '))
  const commands = [...first.matchAll(/\$ skein (.*)/g)].map(([, line = '']) => line.split(' '))
  t.is(commands.length, 2)
  for (const words of commands) {
    await skeinOk(follower, ...words, ...(words[0] === 'service' ? ['--detach'] : []))
  }
  await swarm.untilRunning(follower, 1)

  await swarm.cutPower(leader)
  const alone = await skein(follower, 'explain', 'web')
  t.regex(alone.stdout, /^web: 1 of 1 replica running\nRunning on n1\n/)
  t.regex(alone.stderr, /^WARNING: .*leader/)
})
