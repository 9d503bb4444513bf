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
      return /\napi 0\/1: .*"api:7": not found[^]*\n {2}→ load an archive that contains api:7: skein image load --input FILE/.test(
        status,
      )
    })
  },
)
