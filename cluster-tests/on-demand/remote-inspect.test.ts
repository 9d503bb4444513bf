/** Tests that a manager shows the health results and sizes of a container on another node. */
import { testRequiring } from '../../src/base/testing/needs.ts'
import { skeinOk, until } from '../../scripts/daemon-process.ts'
import { IMAGE, TestSwarm } from '../harness/swarm.ts'

testRequiring('root')(
  'a manager inspects and measures a container on a worker (long)',
  async (t) => {
    t.timeout(300_000)
    await using swarm = new TestSwarm(2, 173)
    await swarm.start()
    await swarm.form(1)
    await swarm.loadImage()
    const [manager, worker] = [swarm.node(0), swarm.node(1)]
    const inspect = async (format: string): Promise<string> =>
      (await skeinOk(manager, 'inspect', '--size', '--format', format, 'web.1')).trim()
    const flags =
      '--detach --name web --constraint node.role==worker --env SLOT={{.Task.Slot}} --health-interval 500ms --health-retries 1000 --stop-signal KILL'
    await skeinOk(
      manager,
      ...[
        'service',
        'create',
        ...flags.split(' '),
        '--health-cmd',
        'echo slot $SLOT; test ! -e /sick',
      ],
      ...[IMAGE, 'sh', '-c', 'head -c 3000 /dev/zero >/file; exec sleep 600'],
    )
    await swarm.untilRunning(manager, 1, 120_000)
    t.is(await inspect('{{(index .State.Health.Log 0).Output}}'), 'slot 1')
    t.is(await inspect('{{index .Config.Env 0}} {{.SizeRw}}'), 'SLOT=1 3000')
    t.regex(await skeinOk(manager, 'ps', '--size'), /SIZE[^]*web\.1 .* 3kB \(virtual \d/)
    t.regex(await skeinOk(worker, 'system', 'df', '--verbose'), /UNIQUE SIZE[^]* 3kB .* web\.1\./)

    const id = await inspect('{{.Id}}')
    const taskVersion = (): Promise<string> =>
      skeinOk(manager, 'inspect', '--type', 'task', '--format', '{{.Version.Index}}', id)
    const before = await taskVersion()
    await skeinOk(manager, 'exec', 'web.1', 'touch', '/sick')
    const streak = async (): Promise<number> =>
      Number(await inspect('{{.State.Health.FailingStreak}}'))
    await until('three failed checks', async () => (await streak()) >= 3)
    t.is(await taskVersion(), before, 'results are not written to the store')

    const failures = await streak()
    await worker.kill()
    await worker.start()
    await swarm.untilReady(manager, 2)
    t.true(
      Number(await skeinOk(worker, 'inspect', '--format', '{{.State.Health.FailingStreak}}', id)) >=
        failures,
    )
  },
)
