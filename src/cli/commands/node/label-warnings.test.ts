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
