import test from 'ava'
import { serviceSpec } from '../../store/testing/fixtures.ts'
import { FakeSwarm } from '../testing/fake-swarm.ts'
import { parseDefinitions, restoreDefinition, saveDefinitions } from './backup.ts'
import { moveToCurrentVersions, switchVersion } from './file-rotation.ts'
import { createFile } from './secret-commands.ts'

test('a backup keeps the versions of a config, and the schedule of a job that uses one', (t) => {
  const [source, target] = [new FakeSwarm(), new FakeSwarm(2)]
  const file = { table: 'configs', name: 'site' } as const
  const first = { id: 'one', spec: { Name: 'site' }, content: Uint8Array.of(1) }
  source.write(createFile(source.store, 'configs', first))
  const Configs = [{ ConfigID: 'one', ConfigName: 'site', File: { Name: '/site' } }]
  const id = source.createService({
    ...serviceSpec('job'),
    Labels: { 'skein.schedule': '@daily' },
    Mode: { ReplicatedJob: {} },
    TaskTemplate: { ContainerSpec: { Image: 'app:1', Configs } },
  })
  // The rotation is interrupted before it reaches the job.
  source.write(switchVersion(source.store, file, { id: 'two', content: Uint8Array.of(2) }))

  const context = { ids: new Map<string, string>(), at: '2026-01-01T00:00:00.000Z' }
  for (const saved of parseDefinitions(saveDefinitions(source.store)).objects)
    target.write(restoreDefinition(target.store, saved, context)?.actions ?? [])
  target.write(moveToCurrentVersions(target.store, [file], id))
  t.like(target.store.get('configs', 'one'), { spec: { Name: 'site.v1' } })
  t.like(target.service(id).spec.TaskTemplate.ContainerSpec.Configs, [{ ConfigID: 'two' }])
  t.deepEqual(target.service(id).scheduleStatus, { handled: [], runs: [] })
})

test('a restore keeps a renamed version, and gives an older swarm plain configs', (t) => {
  const [source, older] = [new FakeSwarm(), new FakeSwarm(2, 24, 2)]
  const file = { table: 'configs', name: 'site' } as const
  const first = { id: 'one', spec: { Name: 'site' }, content: Uint8Array.of(1) }
  source.write(createFile(source.store, 'configs', first))
  source.write(switchVersion(source.store, file, { id: 'two', content: Uint8Array.of(2) }))
  const { objects } = parseDefinitions(saveDefinitions(source.store))
  source.write(switchVersion(source.store, file, { version: 1 }))

  for (const saved of objects) {
    const context = () => ({ ids: new Map<string, string>(), at: '2026-01-01T00:00:00.000Z' })
    t.is(restoreDefinition(source.store, saved, context()), undefined)
    older.write(restoreDefinition(older.store, saved, context())?.actions ?? [])
  }
  t.deepEqual(
    older.store.list('configs').map(({ rotation }) => rotation),
    [undefined, undefined],
  )
})
