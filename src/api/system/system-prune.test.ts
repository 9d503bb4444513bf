import test from 'ava'
import { SwarmError } from '../../base/errors.ts'
import { send } from '../testing/client.ts'
import { startFixture } from '../testing/fixture.ts'
import { STAND_INS } from '../testing/stand-ins.ts'

test('without a leader, the build cache is pruned and the images are reported', async (t) => {
  let hasPrunedCache = false
  const pruneBuildCache = () => {
    hasPrunedCache = true
    return Promise.resolve({ SpaceReclaimed: 1 })
  }
  const prune = () => Promise.reject(new SwarmError('UNAVAILABLE', 'there is no leader'))
  const fixture = await startFixture({
    features: [{ pruneBuildCache }],
    imageCommands: { ...STAND_INS.imageCommands, prune },
  })
  t.teardown(() => fixture.close())
  const response = await send(fixture.socketPath, { method: 'POST', path: '/skein/prune' })
  t.like(JSON.parse(response.text), { SpaceReclaimed: 1, ImagesError: 'there is no leader' })
  t.true(hasPrunedCache)
})
