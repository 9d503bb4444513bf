/** Tests outage notices between real meshes. */
import test from 'ava'
import { until } from '../../base/testing/until.ts'
import { connectAll, waitUntilConnected, loopbackMesh } from '../../mesh/testing/swarm.ts'
import { Store } from '../../store/store.ts'
import { nodeDraft, transactionOf } from '../../store/testing/fixtures.ts'
import { OutageNotices } from './outage-notices.ts'

test('managers keep a disconnected node’s reason until it reconnects', async (t) => {
  const store = new Store()
  const meshes = [await loopbackMesh(), await loopbackMesh(), await loopbackMesh()] as const
  t.teardown(() => Promise.all(meshes.map((mesh) => mesh.close())))
  const [manager, worker, failing] = meshes.map(({ self }) => self.nodeId)
  const actions = [manager, worker, failing].map((id = '') => {
    const Role = id === manager ? 'manager' : 'worker'
    const object = nodeDraft(id, { spec: { Role, Availability: 'active' } })
    return { type: 'create', table: 'nodes', object } as const
  })
  store.applyTransaction(transactionOf('r', actions), 1)
  const notices = meshes.map((mesh) => new OutageNotices({ mesh, store })) as [
    OutageNotices,
    ...OutageNotices[],
  ]
  const reasons = () => notices.map((each) => each.reasonOf(failing ?? ''))
  connectAll(meshes)
  await waitUntilConnected(meshes)

  await notices[2]?.notify(`the disk is full:\n  ${'0 bytes '.repeat(100)}`)
  const [reason = '', ...others] = reasons()
  t.regex(reason, /^the disk is full: 0 bytes 0/)
  t.is(reason.length, 256)
  t.deepEqual(others, [undefined, undefined], 'workers are not notified')

  t.false(notices[0].isStopped(failing ?? ''))
  await notices[2]?.notifyStop()
  t.deepEqual(reasons(), ['its daemon was stopped', undefined, undefined])
  t.true(notices[0].isStopped(failing ?? ''))

  const members = meshes.map(({ self }) => self)
  meshes[0].setMembers([])
  meshes[0].setMembers(members)
  await until(() => reasons()[0] === undefined)
})

test('a notice times out quickly when no manager is reachable', async (t) => {
  const store = new Store()
  const object = nodeDraft('remote', { spec: { Role: 'manager', Availability: 'active' } })
  store.applyTransaction(transactionOf('r', [{ type: 'create', table: 'nodes', object }]), 1)
  const mesh = await loopbackMesh()
  await new OutageNotices({ mesh, store }).notify('the disk is full')
  await mesh.close()
  t.pass()
})
