/**
 * Checks that a manager survives the loss of a worker to which it is relaying container requests,
 * no matter how the worker fails.
 */
import { testRequiring } from '../../src/base/testing/needs.ts'
import { api, skein, skeinOk, until } from '../../scripts/daemon-process.ts'
import { IMAGE, TestSwarm } from '../harness/swarm.ts'

/** SIGSTOP leaves the sockets open and silent, like a pulled cable. */
const SIGNALS = ['SIGKILL', 'SIGTERM', 'SIGSTOP'] as const

testRequiring('root').serial(
  'losing a worker fails its exec sessions but does not crash the manager',
  async (t) => {
    t.timeout(300_000)
    await using swarm = new TestSwarm(2, 171)
    await swarm.start()
    await swarm.form(1)
    await swarm.tolerateSlowStarts()
    await swarm.loadImage()
    const [manager, worker] = [swarm.node(0), swarm.node(1)]
    const flags = ['--name', 'web', '--constraint', 'node.role==worker']
    await skeinOk(manager, 'service', 'create', '--detach', ...flags, IMAGE)
    await swarm.untilRunning(manager, 1)
    const exec = ['exec', 'web.1', 'sh', '-c']
    const untilExecSucceeds = (script: string): Promise<boolean> =>
      until(script, async () => (await skein(manager, ...exec, script)).code === 0)

    for (const signal of SIGNALS) {
      // Completed requests must not leave state behind that breaks when the worker is lost.
      await untilExecSucceeds('true')
      await api(manager.socket, 'GET', '/containers/web.1/stats?stream=0&one-shot=1')
      const session = skein(manager, ...exec, `echo up; : >/tmp/${signal}; exec sleep 300`)
      await untilExecSucceeds(`test -e /tmp/${signal}`)

      if (signal === 'SIGSTOP') worker.signal(signal)
      else await worker.kill(signal)
      const { code, stdout, stderr } = await session
      t.deepEqual({ code, stdout }, { code: 1, stdout: 'up\n' }, signal)
      t.regex(stderr, /lost the connection to node \w+, which runs this container/, signal)
      t.is((await swarm.nodes(manager)).length, 2, signal)

      if (signal === 'SIGSTOP') worker.signal('SIGCONT')
      else await worker.start()
    }
    await untilExecSucceeds('true')
  },
)
