import test from 'ava'
import { get } from 'node:http'
import { json } from 'node:stream/consumers'
import { startFixture } from '../testing/fixture.ts'
import type { ChangeFrame } from './change-json.ts'

test('with stream=0 the response is the first frame', async (t) => {
  const fixture = await startFixture()
  t.teardown(() => fixture.close())
  const nodeId = await fixture.swarm.init({
    listenAddress: '',
    advertiseAddress: '',
    forceNewCluster: false,
    availability: 'active',
    addressPools: [],
    subnetSize: 24,
  })
  const frame = (await new Promise<unknown>((resolve) => {
    get({ socketPath: fixture.socketPath, path: '/skein/changes?stream=0' }, (response) =>
      resolve(json(response)),
    )
  })) as ChangeFrame
  t.like(frame, { Reset: true, Source: { NodeID: nodeId }, Freshness: { IsCurrent: true } })
  t.like(frame.Nodes?.Put, [{ ID: nodeId, Name: 'goose', IsLeader: true }])
})
