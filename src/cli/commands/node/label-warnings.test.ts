import test from 'ava'
import { manager, skein } from '../../testing/skein.ts'

test('mistyped node labels get a warning', async (t) => {
  const fixture = await manager()
  t.teardown(() => fixture.close())
  const warnings = async (line: string): Promise<string> => {
    const { exitCode, err } = await skein(fixture, ...line.split(' '))
    t.is(exitCode, 0, err)
    return err
  }
  const update = `node update ${fixture.swarm.status().nodeId} --label-add`
  t.regex(await warnings(`${update} skein.sit=north`), /did you mean skein\.site\?/)
  t.regex(await warnings(`${update} skein.colour=red`), /unknown; see: skein help labels/)
  t.is(await warnings(`${update} skein.site=north --label-add disk`), '')
  const create = 'swarm join-token create'
  t.regex(await warnings(`${create} a --label skein.stie=east`), /did you mean skein\.site\?/)
  t.regex(await warnings(`${create} b --label skein.site`), /has no value/)
})

test('a node update succeeds although it makes this node a worker', async (t) => {
  const fixture = await manager()
  t.teardown(() => fixture.close())
  const { swarm } = fixture
  await swarm.addNode({ role: 'manager', host: '127.0.0.2' })
  swarm.store.onCommit(() => swarm.setControlAvailable(false))
  const line = `node update --role worker --label-add disk=ssd ${swarm.status().nodeId}`
  const { exitCode, err } = await skein(fixture, ...line.split(' '))
  t.is(exitCode, 0, err)
})

test('a name that differs from another only in case or spacing gets a warning', async (t) => {
  const fixture = await manager()
  t.teardown(() => fixture.close())
  const label = `node update ${fixture.swarm.status().nodeId} --label-add`
  const service = 'service create --detach --name'
  const stack = '--label com.docker.stack.namespace'
  const file = import.meta.filename
  // Each line is followed by the names that it is warned about. `~` stands for a space.
  const steps = [
    [`${label} skein.site=North --label-add disk=fast~ssd`],
    [`${label} skein.site=north`],
    ['swarm join-token create a --label skein.site=North', 'north'],
    ['swarm join-token create b --label skein.site=north --label Skein.link=x', 'skein.link'],
    [`${label} Disk=hdd`, 'disk'],
    [`${label} rack=1 --label-rm Disk`],
    [`${service} web ${stack}=shop --mount src=data,dst=/a --constraint node.labels.gpu==a2 web:1`],
    [`${service} Web ${stack}=Shop --mount src=Data,dst=/a web:1`, 'shop', 'web', 'data'],
    [`${service} a --constraint node.labels.disk==FAST~SSD web:1`],
    [`${service} b --constraint node.labels.disk==fastssd web:1`, 'fast ssd'],
    [`${service} c --placement-pref spread=node.labels.Rack web:1`, 'rack'],
    ['service update --detach --constraint-add node.labels.DISK==x a', 'disk'],
    ['service update --detach --label-add Skein.volumes=pin Web', 'skein.volumes'],
    [`${label} GPU=a2`, 'gpu'],
    [`${label} gpu=A2`],
    [`${label} gpu=~a2`, 'a2'],
    ...[
      'secret create NAME FILE',
      'config create NAME FILE',
      'network create NAME',
      'volume create NAME',
    ].flatMap((line) => [[line.replace('NAME', 'db')], [line.replace('NAME', 'DB'), 'db']]),
  ]
  for (const [line = '', ...meant] of steps) {
    const words = line
      .split(' ')
      .map((word) => (word === 'FILE' ? file : word.replaceAll('~', ' ')))
    const { exitCode, err } = await skein(fixture, ...words)
    t.is(exitCode, 0, err)
    t.deepEqual([...(err.match(/(?<=case or spacing; did you mean ")[^"]+/g) ?? [])], meant, line)
  }
})
