import test from 'ava'
import { defined } from '../../base/assert.ts'
import { Fixture, PIN, database } from '../../control/testing/volume-fixture.ts'
import { firstVersion, newBranch } from '../../store/specs/volume-version.ts'
import { volumeFacts } from './volume-facts.ts'
import { locateVolume } from './volume-locations.ts'

test('a volume with writes that the live one lacks is not called unused', async (t) => {
  const f = await Fixture.start([database(PIN)])
  const { store, random } = f.swarm
  const { version: own } = defined(f.disks.volumes.get('n1/db')?.report, 'an identity')
  const versions = { n0: firstVersion('another'), n2: newBranch(own, random) }
  for (const [nodeId, version] of Object.entries(versions))
    f.disks.volumes.set(`${nodeId}/db`, { writes: new Map(), report: { version, state: 'live' } })
  await f.wait(0)
  const facts = volumeFacts(store).get('db') ?? []
  const locations = locateVolume(store, { name: 'db', facts, disks: new Map() })
  t.deepEqual(
    locations.map(({ Role }) => Role),
    ['unused', 'live', 'abandoned'],
  )
})
