/** Tests that a node reports the events of its service containers without help from the swarm. */
import { skeinOk, until } from '../../scripts/daemon-process.ts'
import type { DockerEvent } from '../../src/api/system/event-json.ts'
import { testRequiring } from '../../src/base/testing/needs.ts'
import { IMAGE, TestSwarm } from '../harness/swarm.ts'

testRequiring('root', 'busybox')(
  'a worker reports its tasks’ events without a leader, and none for a task that it adopts',
  async (t) => {
    await using swarm = new TestSwarm(2, 184)
    const [manager, worker] = [swarm.node(0), swarm.node(1)]
    const readEvents = async (): Promise<readonly DockerEvent[]> => {
      const text = await skeinOk(worker, 'events', '--until=0s', '-f=scope=local', '--format=json')
      const events = text
        .split('\n')
        .flatMap((line) => (line ? [JSON.parse(line) as DockerEvent] : []))
      return events.filter(({ Type }) => Type !== 'image')
    }
    await swarm.start()
    await swarm.form(1)
    await swarm.loadImage()
    await skeinOk(manager, 'network', 'create', '--driver=overlay', 'back')
    const storage = ['--network=back', '--mount=source=data-{{.Task.Slot}},target=/data']
    const placement = ['--constraint=node.role==worker', '--restart-delay=0s']
    await skeinOk(manager, 'service', 'create', '-d', '--name=web', ...storage, ...placement, IMAGE)
    const [task] = await swarm.untilRunning(manager, 1)

    await manager.kill()
    await worker.restart()
    await until('the task to be adopted', async () => (await skeinOk(worker, 'ps', '-q')) !== '')
    await skeinOk(worker, 'stop', task?.ID ?? '')
    const events = await until('the replacement to start', async () => {
      const found = await readEvents()
      return found.some(({ Action }) => Action === 'start') && found
    })
    const summaries = events.map(({ Type, Action, Actor: { ID, Attributes } }) => {
      const name = Type === 'volume' ? ID : Attributes['name']
      return `${Type} ${Action} ${name?.replace(task?.ID ?? '', 'old').replace(/\w{25}/, 'new')}`
    })
    t.deepEqual(summaries, [
      'container kill web.1.old',
      'container die web.1.old',
      'network disconnect back',
      'volume unmount data-1',
      'container stop web.1.old',
      'container create web.1.new',
      'network connect back',
      'volume mount data-1',
      'container start web.1.new',
    ])
  },
)
