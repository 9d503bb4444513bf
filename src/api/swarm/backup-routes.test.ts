import test from 'ava'
import { proposalFormat } from '../../cluster/upgrade/format-checks.ts'
import { LATEST_FORMAT } from '../../store/format.ts'
import { bundleId } from '../../store/tables/bundles.ts'
import { writeTo } from '../../store/testing/fixtures.ts'
import { send } from '../testing/client.ts'
import { startFixture, type ApiFixture } from '../testing/fixture.ts'
import { createService } from '../testing/manager-steps.ts'

test('a service is not restored into a swarm that would ignore its label', async (t) => {
  const startManager = async (format: number): Promise<ApiFixture> => {
    const fixture = await startFixture()
    t.teardown(() => fixture.close())
    fixture.swarm.format = format
    await send(fixture.socketPath, { method: 'POST', path: '/swarm/init', body: {} })
    return fixture
  }
  const original = await startManager(LATEST_FORMAT)
  await createService(original, { Name: 'db', Labels: { 'skein.partition': 'single' } })
  const { text } = await send(original.socketPath, { path: '/skein/backup' })
  const { Key, Data } = JSON.parse(text) as Record<'Key' | 'Data', string>
  const body = Buffer.concat([Buffer.from(`${Key}\n`), Buffer.from(Data, 'base64')])
  const restoreAt = async (format: number): Promise<string> => {
    const { socketPath, swarm } = await startManager(format)
    // The fixture's proposer does not check formats.
    const { store, proposer } = swarm
    const propose = proposer.propose.bind(proposer)
    const formats = { lacking: () => ['old'] }
    proposer.propose = (actions, options) => {
      proposalFormat({ store, formats }, actions, options?.minimumFormat)
      return propose(actions, options)
    }
    return (await send(socketPath, { method: 'POST', path: '/skein/backup', body })).text
  }
  t.regex(await restoreAt(LATEST_FORMAT), /"Restored":\["service db"\]/)
  t.regex(await restoreAt(2), /"Refused":\["service db: .*0\.3\.0/)
})

test('a restored swarm knows which bundles were applied', async (t) => {
  const [original, fresh] = await Promise.all([startFixture(), startFixture()])
  for (const fixture of [original, fresh]) {
    t.teardown(() => fixture.close())
    await send(fixture.socketPath, { method: 'POST', path: '/swarm/init', body: {} })
  }
  const object = { id: bundleId('shop'), name: 'shop', version: 7, digest: 'sha256:1', images: [] }
  writeTo(original.swarm.store, { type: 'create', table: 'bundles', object })
  const { text } = await send(original.socketPath, { path: '/skein/backup' })
  const { Key, Data } = JSON.parse(text) as Record<'Key' | 'Data', string>
  const body = Buffer.concat([Buffer.from(`${Key}\n`), Buffer.from(Data, 'base64')])
  await send(fresh.socketPath, { method: 'POST', path: '/skein/backup', body })
  t.like(fresh.swarm.store.list('bundles'), [object])
})
