/** Tests reloading the configs of running containers. */
import { until } from '../base/testing/until.ts'
import type { ConfigReference } from '../store/specs/spec.ts'
import type { Action } from '../store/transactions/transaction.ts'
import { AgentSuite, NEVER, readLogLines, type AgentFixture } from './testing/agent-fixture.ts'

const suite = await AgentSuite.prepare('reload', '10.213.46')

/**
 * The contents are large so that a reader would see a partly written file if it were overwritten in
 * place.
 */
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

async function reload(fixture: AgentFixture, id: string, name: string): Promise<number> {
  const specVersion = fixture.cluster.store.index + 1
  const request = { specVersion, signal: 'HUP' }
  await fixture.cluster.propose([
    { type: 'reloadTask', id, configs: [reference(name)], reload: request },
  ])
  return specVersion
}

async function untilReloaded(
  fixture: AgentFixture,
  id: string,
  version: number,
): Promise<string | undefined> {
  const reported = () => fixture.cluster.task(id).status.reload
  await fixture.cluster.until(() => reported()?.specVersion === version, `reload ${version}`)
  return reported()?.err
}

suite.containerTest(
  'a reader sees either the old or the new config, and the process is signalled',
  async (t) => {
    const fixture = await suite.createFixture(t)
    await fixture.cluster.propose([
      ...CONTENTS.map((content, index) => config(`c${index}`, content)),
      config('bad', '{{none}}', { Templating: { Name: 'golang' } }),
    ])
    const script = `trap 'echo "reloaded $(head -c 1 /etc/new/app.conf)"' HUP; echo up
      while :; do tr -s ab </etc/new/app.conf; done`
    const Command = ['sh', '-c', script]
    const ContainerSpec = { Image: 'busybox:1', Command, Configs: [reference('c0')] }
    const id = await fixture.run({ script, ContainerSpec, RestartPolicy: NEVER })
    const { status } = await fixture.cluster.untilState(id, 'running')
    const untilLogged = (line: string) =>
      until(line, async () => (await readLogLines(fixture, id)).includes(line))
    await untilLogged('up')
    for (let round = 1; round <= 20; round += 1) {
      const version = await reload(fixture, id, `c${round % 2}`)
      t.is(await untilReloaded(fixture, id, version), undefined)
    }
    await untilLogged('reloaded b')
    await untilLogged('reloaded a')

    await fixture.agent.stop()
    const offlineVersion = await reload(fixture, id, 'c1')
    await fixture.restart()
    t.is(await untilReloaded(fixture, id, offlineVersion), undefined)

    const badVersion = await reload(fixture, id, 'bad')
    t.regex(
      (await untilReloaded(fixture, id, badVersion)) ?? '',
      /previous configs: config "bad": expanding/,
    )
    const now = fixture.cluster.task(id)
    t.is(now.status.container?.pid, status.container?.pid, 'it is the same process')
    t.is(now.status.state, 'running')
    t.regex(now.status.err ?? '', /previous configs/)
    const lines = new Set(await readLogLines(fixture, id))
    t.deepEqual([...lines].toSorted(), ['a', 'b', 'reloaded a', 'reloaded b', 'up'])
  },
)
