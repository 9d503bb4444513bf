/** Tests reloading the configs of running containers. */
import { until } from '../base/testing/until.ts'
import type { ConfigReference } from '../store/specs/spec.ts'
import type { Action } from '../store/transactions/transaction.ts'
import { AgentGround, NEVER, logOf } from './testing/agent-world.ts'
import type { World } from './testing/agent-world.ts'

const ground = await AgentGround.prepare('reload', '10.213.46')

/** The contents are large so that a write in place would be observed half done. */
const CONTENTS = ['a', 'b'].map((letter) => `${letter.repeat(300_000)}\n`)

function config(name: string, content: string, templating = {}): Action {
  const object = {
    id: name,
    spec: { Name: name, ...templating },
    data: new TextEncoder().encode(content),
  }
  return { type: 'create', table: 'configs', object }
}

function reference(name: string): ConfigReference {
  return { ConfigID: name, ConfigName: name, File: { Name: '/etc/new/app.conf' } }
}

async function reload(world: World, id: string, name: string): Promise<number> {
  const specVersion = world.cluster.store.index + 1
  const request = { specVersion, signal: 'HUP' }
  await world.cluster.propose([
    { type: 'reloadTask', id, configs: [reference(name)], reload: request },
  ])
  return specVersion
}

async function untilReloaded(
  world: World,
  id: string,
  version: number,
): Promise<string | undefined> {
  const reported = () => world.cluster.task(id).status.reload
  await world.cluster.until(() => reported()?.specVersion === version, `reload ${version}`)
  return reported()?.err
}

ground.containerTest(
  'a reader sees either the old or the new config, and the process is signalled',
  async (t) => {
    const world = await ground.world(t)
    await world.cluster.propose([
      ...CONTENTS.map((content, index) => config(`c${index}`, content)),
      config('bad', '{{none}}', { Templating: { Name: 'golang' } }),
    ])
    const script = `trap 'echo "told $(head -c 1 /etc/new/app.conf)"' HUP; echo up
      while :; do tr -s ab </etc/new/app.conf; done`
    const Command = ['sh', '-c', script]
    const ContainerSpec = { Image: 'busybox:1', Command, Configs: [reference('c0')] }
    const id = await world.run({ script, ContainerSpec, RestartPolicy: NEVER })
    const { status } = await world.cluster.untilState(id, 'running')
    const untilLogged = (line: string) =>
      until(async () => (await logOf(world, id)).includes(line), line)
    await untilLogged('up')
    for (let round = 1; round <= 20; round += 1) {
      const version = await reload(world, id, `c${round % 2}`)
      t.is(await untilReloaded(world, id, version), undefined)
    }
    await untilLogged('told b')
    await untilLogged('told a')

    await world.agent.stop()
    const late = await reload(world, id, 'c1')
    await world.restart()
    t.is(await untilReloaded(world, id, late), undefined)

    const bad = await reload(world, id, 'bad')
    t.regex(
      (await untilReloaded(world, id, bad)) ?? '',
      /previous configs: config "bad": expanding/,
    )
    const now = world.cluster.task(id)
    t.is(now.status.container?.pid, status.container?.pid, 'it is the same process')
    t.is(now.status.state, 'running')
    t.regex(now.status.err ?? '', /previous configs/)
    const lines = new Set(await logOf(world, id))
    t.deepEqual([...lines].toSorted(), ['a', 'b', 'told a', 'told b', 'up'])
  },
)
